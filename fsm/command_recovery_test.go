package fsm

import (
	"slices"
	"testing"

	"pipelinedht/partition"
)

// continueRecovery returns a log of the given level, whose empty cluster survivor 2 has joined. Node 3 is the other survivor.
func continueRecovery(t *testing.T, level partition.Level) *testLog {
	l := newTestLog(t, 8)
	l.upgrade(1, level)
	survivor := joiner(2)
	survivor.Level = level
	l.mustPropose(1, survivor)
	l.mustPropose(2, &ImportDone{Recovery: &partition.Recovery{From: 7, Partitions: 8, Survivors: []string{"h2:1", "h3:1"}}})
	return l
}

func TestSurvivorsAreListedUntilAllHaveJoinedOrLossIsAccepted(t *testing.T) {
	for name, end := range map[string]func(*testLog){
		"join":        func(l *testLog) { l.joinAtClusterLevel(3) },
		"accept loss": func(l *testLog) { l.mustPropose(1, &AcceptLoss{}) },
	} {
		l := continueRecovery(t, partition.SurvivorsLevel)
		l.joinAtClusterLevel(4)
		if got := l.Map.Recovery.Survivors; !slices.Equal(got, []string{"h2:1", "h3:1"}) {
			t.Errorf("before the %s: got the survivors %s, want both", name, got)
		}

		end(l)
		if got := l.Map.Recovery.Survivors; got != nil {
			t.Errorf("after the %s: got the survivors %s, want none", name, got)
		}
	}
}

// The previous release ignores the field, so its map would differ.
func TestSurvivorsAreNotListedAtPreviousLevel(t *testing.T) {
	if got := continueRecovery(t, partition.SurvivorsLevel-1).Map.Recovery.Survivors; got != nil {
		t.Errorf("got the survivors %s, want none", got)
	}
}
