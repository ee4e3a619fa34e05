//go:build failpoints

package replica

import (
	"fmt"
	"slices"

	"pipelinedht/partition/txn"
)

var failpoints = []failpoint{
	readWithoutCheck, readWithoutLease, ackAcrossTerms, forgetUnknown, growUnrequired, grantBeforeUp,
	takeOverEarly, forgetCommitted, ownTime, assignClosed, forgetSums, staleSummary, listWithoutLease, listUncommitted,
}

// txnFailpoints show only in histories with transactions.
var txnFailpoints = []failpoint{
	ignoreLocks, checkUnlocked, forgetIntents, skipBarrier, forgetAborts, decideAnyTerm, ignoreReceipts, ignoreDeadline,
	hideIntents, failpoint(txn.HoldAndWait), splitPairs, resolveAsNew, failpoint(txn.RespondEarly), watchHidden, listHidden,
	writeHidden, listLocked,
}

var backupFailpoints = []failpoint{SkipJournal, OmitDeletes, TrustPositions}

// enabledFailpoint is empty if there is none. Tests set it before anything runs.
var enabledFailpoint failpoint

// Failpoint reports whether a failpoint is enabled.
func Failpoint(b failpoint) bool { return enabledFailpoint == b }

// EnableFailpoint enables a failpoint for the whole process, or none with "". It is for tests of whole nodes.
func EnableFailpoint(rule string) error {
	for _, b := range slices.Concat([]failpoint{"", WakeNobody, SweepUnsettled, dropAnyone, keepNothing}, failpoints, txnFailpoints, backupFailpoints) {
		if string(b) == rule {
			enabledFailpoint = b
			txn.EnabledFailpoint = txn.Failpoint(b)
			return nil
		}
	}
	return fmt.Errorf("no rule has the name %q; there are %q", rule, failpoints)
}
