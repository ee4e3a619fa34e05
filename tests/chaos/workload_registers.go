package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
)

const (
	registerPrefix = "register-"
	// A register is a key whose history is checked for linearizability. Clients move on to new registers after each
	// registerWindow, because every operation of unknown outcome makes a history more expensive to check.
	registersPerWindow = 6
	registerWindow     = 8 * time.Second
)

// isRegister reports whether a key's operations are recorded in the history.
func isRegister(key string) bool {
	return !isWrittenOnce(key) && !strings.HasPrefix(key, hotPrefix) && !strings.HasPrefix(key, txnPrefix) && !strings.HasPrefix(key, treePrefix)
}

// registerAt returns a random register of the current window. One register in each window is a counter.
func registerAt(now time.Duration, rng *rand.Rand) string {
	name := lincheck.Counter
	if i := rng.IntN(registersPerWindow); i > 0 {
		name = fmt.Sprint(i)
	}
	return fmt.Sprintf("%s%04d-%s", registerPrefix, now/registerWindow, name)
}

// runRegisterClient reads and writes registers through one node until the workload stops.
func (w *workload) runRegisterClient(id int, m *member) {
	rng := harness.Rand(w.seed, 1000+uint64(id))
	client := m.newClient()
	defer client.Close()

	tags := make(map[string]string) // the last ETag seen for each key
	for n := 0; ; n++ {
		done, ok := m.acquire(w.ctx)
		if !ok {
			return
		}

		key := registerAt(w.history.Now(), rng)
		in := lincheck.Random(rng, key, tags[key], fmt.Sprintf("%d of client %d", n, id))
		stayedHealthy := m.trackHealth()
		out, outcome, err := harness.Send(w.history, id, client, in)
		done()

		if out.Tag != "" {
			tags[in.Key] = out.Tag
		}
		w.record(m, stayedHealthy(), outcome, err)
		think(rng, outcome)
	}
}

// checkRegisters reads every register through every node. Then it checks the histories, these reads included, for
// linearizability.
func (r *run) checkRegisters(listed map[string]string) {
	h := r.workload.history
	keys := h.Keys()
	r.readThroughAll(keys, func(i int, m *member, key string) error {
		out, outcome, err := harness.Send(h, checkerClient+i, m.Client, lincheck.Input{Kind: lincheck.Read, Key: key})
		if outcome == harness.Done && out.Found != (listed[key] != "") {
			return fmt.Errorf("%s: found %t, listed by %q", key, out.Found, listed[key])
		}
		return err
	})

	var phantom []string
	for key := range listed {
		if _, known := slices.BinarySearch(keys, key); !known && isRegister(key) {
			phantom = append(phantom, key)
		}
	}
	r.keysViolation("listed but never written", phantom)

	r.log("the shared Go client: %d calls were done, and %d cancelled", r.workload.crowd.Done.Load(), r.workload.crowd.Cancelled.Load())
	violations, err := h.Check()
	if err != nil {
		r.violation("check the histories: %v", err)
	}
	for _, v := range violations {
		r.violation("%v", v)
	}
}
