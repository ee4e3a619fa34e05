package chaos

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/tests/harness"
)

// listingFaults hit a node in the middle of a long answer, while a client reads all keys through a proxy that
// speaks HTTP/1.0 to the nodes. The client may learn that keys are missing. But what it takes for complete
// must be complete.
var listingFaults = []fault{
	{"kill one in the middle of a list", nil, func(s *scene) { s.interruptRead(s.newLister, s.killForAWhile) }},
	{"kill one in the middle of a backup", nil, func(s *scene) { s.interruptRead(s.newBackup, s.killForAWhile) }},
	{"freeze one in the middle of a list", nil, func(s *scene) { s.interruptRead(s.newLister, s.freeze) }},
	{"freeze one in the middle of a backup", nil, func(s *scene) { s.interruptRead(s.newBackup, s.freeze) }},
}

const (
	// fillBytes is how many bytes of values one partition gets, so that a backup reads it for a while.
	// Each value has at least minFillValueBytes bytes, so there are not too many keys.
	fillBytes         = 2 << 20
	minFillValueBytes = 8 << 10
	// fullReadTimeout is how long a reader may take until it has everything for the first time.
	fullReadTimeout = 3 * time.Minute
)

// interruptRead strikes a node that is in the middle of an answer, or another one, while a client reads
// everything again and again.
func (s *scene) interruptRead(newReader func(address string) *reader, inject func(...*member)) {
	s.fillPartition(s.rng.IntN(s.partitions))
	proxy := harness.NewProxy(s.roundRobin())
	defer proxy.Close()
	long := make(chan longResponse)
	proxy.IgnoreReset = s.faultyEnv
	proxy.OnLongResponse = func(node, path string) {
		select {
		case long <- longResponse{node, path}:
		default:
		}
	}
	r := newReader(proxy.Address())
	ctx, cancel := context.WithCancel(context.Background())
	var readErr error
	var wg sync.WaitGroup
	wg.Go(func() { readErr = s.readRepeatedly(ctx, r) })
	defer wg.Wait()
	defer cancel()
	victim, err := s.awaitLongResponse(long, r.query)
	s.must(err)
	s.sleep(0, 50*time.Millisecond)
	if s.rng.IntN(4) == 0 { // the node that answers goes on, but cannot get the keys of another node
		victim = s.randomMember(victim)
	}
	inject(victim)
	cancel()
	wg.Wait()
	s.must(readErr)
}

// fillPartition writes long values into a partition.
func (s *scene) fillPartition(partition int) {
	start, round := time.Now(), s.rng.Uint32()
	for n, left := 0, fillBytes; left > 0; n++ {
		key := fmt.Sprintf(oncePrefix+"long-%08x-%d", round, n)
		if harness.PartitionOf(key, s.partitions) != partition || len(valueOf(key)) < minFillValueBytes {
			continue
		}
		outcome, err := s.once.put(s.randomMember().Client, key)
		if outcome == harness.Done {
			left -= len(valueOf(key))
		} else if time.Since(start) > failoverTimeout {
			s.must(err)
		}
	}
}

// roundRobin returns a function that returns the address of the next member without a fault.
func (s *scene) roundRobin() func() string {
	members := slices.Clone(s.members)
	var turn atomic.Uint32
	return func() string {
		var next *member
		for range members {
			if next = members[int(turn.Add(1))%len(members)]; next.healthy.Load() {
				break
			}
		}
		return *next.listenAddr.Load()
	}
}

// longResponse is an answer that has just become long.
type longResponse struct {
	node string // its address
	path string // of the request, with its query
}

// awaitLongResponse waits until a node is in the middle of a long answer to such a request, and returns the node.
func (s *scene) awaitLongResponse(long <-chan longResponse, query string) (*member, error) {
	timeout := time.After(fullReadTimeout)
	for {
		select {
		case resp := <-long:
			for _, m := range s.members {
				if *m.listenAddr.Load() == resp.node && strings.Contains(resp.path, query) {
					return m, nil
				}
			}
		case <-timeout:
			return nil, fmt.Errorf("no answer to a request with %q has become long in %v", query, fullReadTimeout)
		}
	}
}
