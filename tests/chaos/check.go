package chaos

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
)

// checkerClient is the lowest client ID that the final checks use in the history.
const checkerClient = 2_000_000

// check stops the workload. Then it checks the responses that clients got, and the final state of every key.
func (r *run) check() {
	h := r.workload.history
	for i, m := range r.cluster.members {
		in := lincheck.Input{Kind: lincheck.Write, Key: fmt.Sprintf("register-fresh-%d", i), Value: "through " + m.Name}
		if _, outcome, err := harness.Send(h, checkerClient+i, m.Client, in); outcome != harness.Done {
			r.violation("a fresh write through %s: %v", m.Name, err)
		}
	}

	r.workload.stop()
	<-time.After(max(lincheck.LongestTTL, lockTTL)) // so that no key expires during the final reads

	for _, lock := range r.workload.locks {
		r.recordResult(lock.Check())
	}
	r.recordResult(r.workload.waits.Check())
	r.checkUnlocked()
	r.checkMirrors()

	listed := r.listKeys()
	r.checkWriteOnce(listed)
	r.checkHotKeys()
	r.checkRegisters(listed)
	r.recordResult(r.workload.trees.check())
	r.checkBackup()
	r.checkPoints()
	r.checkTransactions(listed)
	r.checkHiddenKeys(listed)
	r.checkExactRestore()

	for _, text := range r.workload.invalid {
		r.violation("a response violates the API contract: %s", text)
	}
	for _, sample := range r.workload.healthyFailures {
		r.log("failed through a healthy node: %s", sample)
	}

	count := r.workload.totals()
	r.Done = count.done
	r.Failed = count.failed
	r.Unknown = count.unknown
	r.Registers = len(h.Keys())
	r.Listings = r.workload.trees.checked
	r.log("%d requests done, %d failed, %d unknown; %d through healthy nodes; %d keys written once",
		r.Done, r.Failed, r.Unknown, count.failedHealthy, r.Once)
}

func (r *run) recordResult(violations []string, summary string) {
	for _, text := range violations {
		r.violation("%s", text)
	}
	r.log("%s", summary)
}

// listKeys returns the name of the node that lists each key. A key that two nodes list is a violation.
func (r *run) listKeys() map[string]string {
	listedBy := make(map[string]string)
	var duplicates []string
	for _, m := range r.cluster.members {
		keys, err := m.Keys()
		if err != nil {
			r.violation("keys of %s: %v", m.Name, err)
		}
		for _, key := range keys {
			if other, ok := listedBy[key]; ok {
				duplicates = append(duplicates, fmt.Sprintf("%s by %s and %s", key, other, m.Name))
			}
			listedBy[key] = m.Name
		}
	}

	r.keysViolation("listed twice", duplicates)
	return listedBy
}

// readThroughAll calls read for every key and member. Errors are violations.
func (r *run) readThroughAll(keys []string, read func(i int, m *member, key string) error) {
	members := r.cluster.members
	errs := make([]error, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() {
			errs[i] = harness.EachKey(keys, 4, func(_ int, key string) error { return read(i, m, key) })
		})
	}
	wg.Wait()
	for i, err := range errs {
		if err != nil {
			r.violation("read through %s in the end: %v", members[i].Name, err)
		}
	}
}

// keysViolation records one violation for all these keys, if there are any.
func (r *run) keysViolation(what string, keys []string) {
	if len(keys) > 0 {
		slices.Sort(keys)
		r.violation("%s: %d keys, such as %q", what, len(keys), keys[:min(5, len(keys))])
	}
}
