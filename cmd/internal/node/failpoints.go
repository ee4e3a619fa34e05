//go:build failpoints

package node

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"time"

	"pipelinedht/partition/host"
	"pipelinedht/partition/replica"
	"pipelinedht/transport"
)

// DHT_FAILPOINT names a rule of the protocol to break, to show that the tests with real processes notice.
//
// DHT_TEST_CLOCK gives the process a wrong clock, as after a boot without a battery. Example: with
// -400000h,8s the clock is 400,000 hours behind at the start, and is right after 8 seconds. The default is 5
// seconds.
func init() {
	if name := os.Getenv("DHT_FAILPOINT"); name != "" {
		if err := enableFailpoint(name); err != nil {
			panic(err)
		}
	}

	if text := os.Getenv("DHT_TEST_CLOCK"); text != "" {
		var err error
		if rawWallClock, err = wrongClock(text, time.Now()); err != nil {
			panic(err)
		}
		booted := host.BootTime()
		monotonicClock = func() time.Duration { return host.BootTime() - booted }
	}
}

// bootstrapAlone is a planted bug: a node does not wait for its founders.
var bootstrapAlone bool

// enableFailpoint breaks one rule for the whole process, or none with "".
func enableFailpoint(rule string) error {
	bootstrapAlone = rule == "bootstrap alone"
	admitCopies := rule == "admit copies"
	transport.SetAdmitCopies(admitCopies)
	ignorePauses = rule == "ignore pauses"
	if bootstrapAlone || admitCopies || ignorePauses {
		rule = ""
	}
	return replica.EnableFailpoint(rule)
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
