//go:build breakage

package replica

import "fmt"

var breakages = []breakage{
	readWithoutCheck, readWithoutLease, ackAcrossTerms, forgetUnknown, growUncounted, grantBeforeUp, takeEarly, forgetCommitted, ownTime,
	giveClosed, forgetSums,
}

// broken is the rule that is left out; empty: none. Tests set it before anything runs.
var broken breakage

// Breaks reports whether a rule is left out.
func Breaks(b breakage) bool { return broken == b }

// Break makes the whole process leave out a rule, or none with "". Tests of whole nodes use it to show that
// they notice.
func Break(rule string) error {
	for _, b := range append([]breakage{"", TellNobody, dropAnyone, keepNothing}, breakages...) {
		if string(b) == rule {
			broken = b
			return nil
		}
	}
	return fmt.Errorf("no rule has the name %q; there are %q", rule, breakages)
}
