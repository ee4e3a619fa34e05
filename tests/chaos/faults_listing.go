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

// listFaults hit a node in the middle of a long answer, while a client reads all keys through a proxy that
// speaks HTTP/1.0 to the nodes. The client may learn that keys are missing. But what it takes for complete
// must be complete.
var listFaults = []fault{
	{"kill one in the middle of a list", nil, func(s *scene) { s.interrupt(s.newLister, s.killForAWhile) }},
	{"kill one in the middle of a backup", nil, func(s *scene) { s.interrupt(s.newBackup, s.killForAWhile) }},
	{"freeze one in the middle of a list", nil, func(s *scene) { s.interrupt(s.newLister, s.freeze) }},
	{"freeze one in the middle of a backup", nil, func(s *scene) { s.interrupt(s.newBackup, s.freeze) }},
}

const (
	// longPartition is how many bytes of values one partition gets, so that a backup reads it for a while.
	// Each value has at least longValue bytes, so there are not too many keys.
	longPartition = 2 << 20
	longValue     = 8 << 10
	// readWithin is how long a reader may take until it has everything for the first time.
	readWithin = 3 * time.Minute
)

// interrupt strikes a node that is in the middle of an answer, or another one, while a client reads
// everything again and again.
func (s *scene) interrupt(newReader func(address string) *reader, strike func(...*member)) {
	s.fillPartition(s.rng.IntN(s.partitions))
	proxy := harness.NewProxy(s.takeTurns())
	defer proxy.Close()
	long := make(chan longAnswer)
	proxy.IgnoreReset = s.careless
	proxy.OnLongResponse = func(node, path string) {
		select {
		case long <- longAnswer{node, path}:
		default:
		}
	}
	r := newReader(proxy.Address())
	over, end := context.WithCancel(context.Background())
	var wrong error
	var reading sync.WaitGroup
	reading.Go(func() { wrong = s.readAgain(over, r) })
	defer reading.Wait()
	defer end()
	victim, err := s.inTheMiddle(long, r.query)
	s.must(err)
	s.wait(0, 50*time.Millisecond)
	if s.rng.IntN(4) == 0 { // the node that answers goes on, but cannot get the keys of another node
		victim = s.any(victim)
	}
	strike(victim)
	end()
	reading.Wait()
	s.must(wrong)
}

// fillPartition writes long values into a partition.
func (s *scene) fillPartition(partition int) {
	begun, round := time.Now(), s.rng.Uint32()
	for n, left := 0, longPartition; left > 0; n++ {
		key := fmt.Sprintf(oncePrefix+"long-%08x-%d", round, n)
		if harness.PartitionOf(key, s.partitions) != partition || len(valueOf(key)) < longValue {
			continue
		}
		verdict, err := s.once.put(s.any().Client, key)
		if verdict == harness.Done {
			left -= len(valueOf(key))
		} else if time.Since(begun) > servedWithin {
			s.must(err)
		}
	}
}

// takeTurns returns a function that returns the address of the next member without a fault.
func (s *scene) takeTurns() func() string {
	members := slices.Clone(s.members)
	var turn atomic.Uint32
	return func() string {
		var next *member
		for range members {
			if next = members[int(turn.Add(1))%len(members)]; next.well.Load() {
				break
			}
		}
		return *next.at.Load()
	}
}

// longAnswer is an answer that has just become long.
type longAnswer struct {
	node string // its address
	path string // of the request, with its query
}

// inTheMiddle waits until a node is in the middle of a long answer to such a request, and returns the node.
func (s *scene) inTheMiddle(long <-chan longAnswer, query string) (*member, error) {
	tooLong := time.After(readWithin)
	for {
		select {
		case answer := <-long:
			for _, m := range s.members {
				if *m.at.Load() == answer.node && strings.Contains(answer.path, query) {
					return m, nil
				}
			}
		case <-tooLong:
			return nil, fmt.Errorf("no answer to a request with %q has become long in %v", query, readWithin)
		}
	}
}
