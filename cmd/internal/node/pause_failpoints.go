//go:build failpoints

package node

import (
	"os"
	"time"
)

// ignorePauses is the failpoint "ignore pauses": the node looks for none.
var ignorePauses bool

// DHT_TEST_PAUSE names a file with a duration, such as 10m. The node adds it to a clock in which it looks for pauses,
// so a test can make a short freeze look long. Leases and TTLs do not see it.
func init() {
	pauseClocks = func(n *Node) []func() time.Duration {
		if ignorePauses {
			return nil
		}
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
