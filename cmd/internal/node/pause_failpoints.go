//go:build failpoints

package node

import (
	"os"
	"time"
)

// DHT_TEST_PAUSE names a file with a duration, such as 10m. The node adds it to a clock in which it looks for pauses,
// so a test can make a short freeze look long. Leases and TTLs do not see it.
//
// DHT_TEST_IGNORE_PAUSES, if it is not empty, plants a bug: the node looks for no pauses.
func init() {
	pauseClocks = func(n *Node) []func() time.Duration {
		if os.Getenv("DHT_TEST_IGNORE_PAUSES") != "" {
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
