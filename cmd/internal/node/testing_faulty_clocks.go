//go:build failpoints

package node

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"time"

	"pipelinedht/partition/host"
)

// DHT_TEST_CLOCK gives the process a wrong clock, as after a boot without a battery. Example: with
// -400000h,8s the clock is 400,000 hours behind at the start, and is right after 8 seconds. The default is 5
// seconds.
func init() {
	if text := os.Getenv("DHT_TEST_CLOCK"); text != "" {
		var err error
		if rawWallClock, err = wrongClock(text, time.Now()); err != nil {
			panic(err)
		}
		booted := host.BootTime()
		monotonicClock = func() time.Duration { return host.BootTime() - booted }
	}
}

// wrongClock returns the clock that DHT_TEST_CLOCK describes, for a process that started at start.
func wrongClock(text string, start time.Time) (func() time.Time, error) {
	offText, untilText, _ := strings.Cut(text, ",")
	off, err := time.ParseDuration(offText)
	until, err2 := time.ParseDuration(cmp.Or(untilText, "5s"))
	if err := cmp.Or(err, err2); err != nil {
		return nil, fmt.Errorf("DHT_TEST_CLOCK: %w", err)
	}

	return func() time.Time {
		now := time.Now()
		if now.Sub(start) < until {
			return now.Add(off)
		}
		return now
	}, nil
}

// DHT_TEST_COMPARE overrides the one-day interval between replica comparisons with a duration, such as 2s.
func init() {
	compareEvery, _ = time.ParseDuration(os.Getenv("DHT_TEST_COMPARE"))
}

// DHT_TEST_PAUSE names a file that contains a duration, such as 10m. The duration is added to a clock that is used only
// for pause detection, so a test can make a short freeze look long without affecting leases or TTLs.
func init() {
	pauseClocks = func(n *Node) []func() time.Duration {
		file := os.Getenv("DHT_TEST_PAUSE")
		if file == "" {
			return n.allClocks()
		}

		return append(n.allClocks(), func() time.Duration {
			text, _ := os.ReadFile(file) // without the file nothing is added
			added, _ := time.ParseDuration(string(text))
			return n.cfg.MonotonicClock() + added
		})
	}
}
