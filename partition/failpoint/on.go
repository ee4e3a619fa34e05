//go:build failpoints

package failpoint

import "os"

// broken is the active failpoint. Tests with real processes set it through the environment.
var broken = Rule(os.Getenv("DHT_FAILPOINT"))

// On reports whether the failpoint that breaks rule is active.
func On(rule Rule) bool { return rule == broken }

// Set breaks this rule and no other until the test ends. It affects the whole process, so the test cannot be parallel.
func Set(t interface{ Cleanup(func()) }, rule Rule) {
	broken = rule
	t.Cleanup(func() { broken = None })
}
