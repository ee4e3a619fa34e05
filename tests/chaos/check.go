package chaos

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/harness"
)

// judgeClient is the number, in the history, of the first client of the judge.
const judgeClient = 2_000_000

// judge stops the traffic. Then it checks the answers that clients got, and the values that are there.
func (r *run) judge() {
	h := r.traffic.history
	for i, m := range r.cluster.members {
		in := lincheck.Input{Kind: lincheck.Write, Key: fmt.Sprintf("register-fresh-%d", i), Value: "through " + m.Name}
		if _, verdict, err := harness.Send(h, judgeClient+i, m.Client, in); verdict != harness.Done {
			r.violation("a fresh write through %s: %v", m.Name, err)
		}
	}
	r.traffic.stop()
	<-time.After(max(lincheck.LongestTTL, lockTTL)) // after this, no value ends by itself
	for _, lock := range r.traffic.locks {
		r.noteJudgement(lock.Check())
	}
	r.noteJudgement(r.traffic.waits.Check())
	r.judgeCopies()
	listed := r.list()
	r.judgeOnce(listed)
	r.judgeHot()
	r.judgeRegisters(listed)
	for _, odd := range r.traffic.odd {
		r.violation("an answer that the contract does not have: %s", odd)
	}
	for _, sample := range r.traffic.samples {
		r.log("failed though the node had no fault: %s", sample)
	}
	count := r.traffic.counted()
	r.Done, r.Failed, r.Unknown, r.Registers = count.done, count.failed, count.unknown, len(h.Keys())
	r.log("%d requests answered, %d failed, %d unknown; %d through nodes without a fault; %d keys written once",
		r.Done, r.Failed, r.Unknown, count.failedWell, r.Once)
}

// noteJudgement notes what one kind of clients has found.
func (r *run) noteJudgement(wrong []string, summary string) {
	for _, text := range wrong {
		r.violation("%s", text)
	}
	r.log("%s", summary)
}

// list returns the node that lists each key. Two nodes must not list the same key.
func (r *run) list() map[string]string {
	by := make(map[string]string)
	var twice []string
	for _, m := range r.cluster.members {
		keys, err := m.Keys()
		if err != nil {
			r.violation("keys of %s: %v", m.Name, err)
		}
		for _, key := range keys {
			if other, ok := by[key]; ok {
				twice = append(twice, fmt.Sprintf("%s by %s and %s", key, other, m.Name))
			}
			by[key] = m.Name
		}
	}
	r.noteKeys("listed twice", twice)
	return by
}

// readEverywhere calls read for all keys and members, and notes what went wrong.
func (r *run) readEverywhere(keys []string, read func(i int, m *member, key string) error) {
	members := r.cluster.members
	errs := make([]error, len(members))
	var running sync.WaitGroup
	for i, m := range members {
		running.Go(func() {
			errs[i] = harness.EachKey(keys, 4, func(_ int, key string) error { return read(i, m, key) })
		})
	}
	running.Wait()
	for i, err := range errs {
		if err != nil {
			r.violation("read through %s in the end: %v", members[i].Name, err)
		}
	}
}

// noteKeys notes all keys with the same thing wrong as one violation.
func (r *run) noteKeys(what string, keys []string) {
	if len(keys) > 0 {
		slices.Sort(keys)
		r.violation("%s: %d keys, such as %q", what, len(keys), keys[:min(5, len(keys))])
	}
}
