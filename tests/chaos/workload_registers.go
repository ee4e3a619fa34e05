package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/harness"
)

const (
	registerPrefix = "register-"
	// Clients use so many registers at a time, for one window. Then they use new ones, because each operation
	// of unknown outcome makes a history harder to judge.
	registers = 6
	window    = 8 * time.Second
)

// isRegister reports whether the history must know a key.
func isRegister(key string) bool { return !isWrittenOnce(key) && !strings.HasPrefix(key, hotPrefix) }

// registerAt returns a random key of those that are used at a time. One of them is a counter.
func registerAt(now time.Duration, rng *rand.Rand) string {
	name := lincheck.Counter
	if i := rng.IntN(registers); i > 0 {
		name = fmt.Sprint(i)
	}
	return fmt.Sprintf("%s%04d-%s", registerPrefix, now/window, name)
}

// useRegisters reads and writes registers through one node until the traffic stops.
func (t *traffic) useRegisters(id int, m *member) {
	rng := harness.Rand(t.seed, 1000+uint64(id))
	client := m.newClient()
	defer client.Close()
	tags := make(map[string]string) // of each key, the last one seen
	for n := 0; ; n++ {
		done, ok := m.use(t.ctx)
		if !ok {
			return
		}
		key := registerAt(t.history.Now(), rng)
		in := lincheck.Random(rng, key, tags[key], fmt.Sprintf("%d of client %d", n, id))
		unharmed := m.watch()
		out, verdict, err := harness.Send(t.history, id, client, in)
		done()
		if out.Tag != "" {
			tags[in.Key] = out.Tag
		}
		t.note(m, unharmed(), verdict, err)
		rest(rng, verdict)
	}
}

// judgeRegisters reads every register through every node. Then it checks the histories, which also have these
// reads.
func (r *run) judgeRegisters(listed map[string]string) {
	h := r.traffic.history
	keys := h.Keys()
	r.readEverywhere(keys, func(i int, m *member, key string) error {
		out, verdict, err := harness.Send(h, judgeClient+i, m.Client, lincheck.Input{Kind: lincheck.Read, Key: key})
		if verdict == harness.Done && out.Found != (listed[key] != "") {
			return fmt.Errorf("%s: found %t, listed by %q", key, out.Found, listed[key])
		}
		return err
	})
	var invented []string
	for key := range listed {
		if _, known := slices.BinarySearch(keys, key); !known && isRegister(key) {
			invented = append(invented, key)
		}
	}
	r.noteKeys("listed but never written", invented)
	faults, err := h.Check()
	if err != nil {
		r.violation("check the histories: %v", err)
	}
	for _, fault := range faults {
		r.violation("%v", fault)
	}
}
