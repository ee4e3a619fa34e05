//go:build failpoints

package replica

import "fmt"

var failpoints = []failpoint{
	readWithoutCheck, readWithoutLease, ackAcrossTerms, forgetUnknown, growUnrequired, grantBeforeUp, takeOverEarly, forgetCommitted, ownTime,
	assignClosed, forgetSums,
}

// enabledFailpoint is the rule that is left out; empty: none. Tests set it before anything runs.
var enabledFailpoint failpoint

// Failpoint reports whether a rule is left out.
func Failpoint(b failpoint) bool { return enabledFailpoint == b }

// EnableFailpoint makes the whole process leave out a rule, or none with "". Tests of whole nodes use it to show that
// they notice.
func EnableFailpoint(rule string) error {
	for _, b := range append([]failpoint{"", WakeNobody, dropAnyone, keepNothing}, failpoints...) {
		if string(b) == rule {
			enabledFailpoint = b
			return nil
		}
	}
	return fmt.Errorf("no rule has the name %q; there are %q", rule, failpoints)
}
