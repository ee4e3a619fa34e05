//go:build failpoints

package replica

import "fmt"

var failpoints = []failpoint{
	readWithoutCheck, readWithoutLease, ackAcrossTerms, forgetUnknown, growUnrequired, grantBeforeUp,
	takeOverEarly, forgetCommitted, ownTime, assignClosed, forgetSums,
}

// enabledFailpoint is empty if there is none. Tests set it before anything runs.
var enabledFailpoint failpoint

// Failpoint reports whether a failpoint is enabled.
func Failpoint(b failpoint) bool { return enabledFailpoint == b }

// EnableFailpoint enables a failpoint for the whole process, or none with "". It is for tests of whole nodes.
func EnableFailpoint(rule string) error {
	for _, b := range append([]failpoint{"", WakeNobody, dropAnyone, keepNothing}, failpoints...) {
		if string(b) == rule {
			enabledFailpoint = b
			return nil
		}
	}
	return fmt.Errorf("no rule has the name %q; there are %q", rule, failpoints)
}
