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

// listingFaults hit a node in the middle of a long response, while a client reads all keys through a proxy that speaks
// HTTP/1.0 to the nodes. The read may fail, but a result that looks complete must be complete.
var listingFaults = []fault{
	{"kill one in the middle of a list", nil, func(s *faultState) { s.interruptRead(s.newLister, s.killForAWhile) }},
	{"kill one in the middle of a backup", nil, func(s *faultState) { s.interruptRead(s.newBackup, s.killForAWhile) }},
	{"freeze one in the middle of a list", nil, func(s *faultState) { s.interruptRead(s.newLister, s.freeze) }},
	{"freeze one in the middle of a backup", nil, func(s *faultState) { s.interruptRead(s.newBackup, s.freeze) }},
}

const (
	// fillBytes is how much fillPartition writes, so that a backup of the partition takes a while. It uses only
	// values of at least minFillValueBytes, to keep the number of keys small.
	fillBytes         = 2 << 20
	minFillValueBytes = 8 << 10
	// fullReadTimeout is how long a reader may take to get one complete result.
	fullReadTimeout = 3 * time.Minute
)

// interruptRead injects a fault in the middle of a long response, while a client reads all keys repeatedly. The victim
// is usually the node that is responding.
func (s *faultState) interruptRead(newReader func(address string) *reader, inject func(...*member)) {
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
	if s.rng.IntN(4) == 0 { // the responding node survives, but cannot fetch the victim's keys
		victim = s.randomMember(victim)
	}
	inject(victim)

	cancel()
	wg.Wait()
	s.must(readErr)
}

// fillPartition writes fillBytes of large values into a partition.
func (s *faultState) fillPartition(partition int) {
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

// roundRobin returns a function that returns the address of the next healthy member.
func (s *faultState) roundRobin() func() string {
	members := slices.Clone(s.members)
	var turn atomic.Uint32
	return func() string {
		var next *member
		for range members {
			next = members[int(turn.Add(1))%len(members)]
			if next.healthy.Load() {
				break
			}
		}
		return *next.listenAddr.Load()
	}
}

// longResponse identifies a large response that a node is currently sending through the proxy.
type longResponse struct {
	node string // host:port
	path string // with the query
}

// awaitLongResponse returns a node that is in the middle of a long response to a request that contains query.
func (s *faultState) awaitLongResponse(long <-chan longResponse, query string) (*member, error) {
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
			return nil, fmt.Errorf("no response to a request with %q has become long in %v", query, fullReadTimeout)
		}
	}
}
