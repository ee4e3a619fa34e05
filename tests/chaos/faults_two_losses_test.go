package chaos

import (
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// ringOf returns a map with the given numbers of partitions for each in-sync set. A letter stands for a node.
func ringOf(sets []string, counts ...int) *harness.Ring {
	ring := new(harness.Ring)
	for i, set := range sets {
		for range counts[i] {
			ring.Table = append(ring.Table, harness.RingRow{InSync: strings.Split(set, "")})
		}
	}
	return ring
}

func TestTwoLossesLeaveShortOnlyPartitionsThatDoNotFit(t *testing.T) {
	alive := survivors{"a": {}, "b": {}, "c": {}} // x and y are lost
	// Each survivor has 18 replicas, and 24 partitions are short.
	even := ringOf([]string{"abx", "bcx", "acy", "axy", "bxy", "cxy"}, 5, 5, 5, 8, 8, 8)
	withThirds := ringOf([]string{"abc", "bc", "ac", "a", "b", "c"}, 5, 5, 5, 8, 8, 8)
	repaired := ringOf([]string{"ab", "bc", "ac", "ab", "bc", "ac"}, 5, 5, 5, 8, 8, 8)
	allOnA := ringOf([]string{"bcx", "axy"}, 18, 18)

	for name, test := range map[string]struct {
		before, now *harness.Ring
		slots       int // on each survivor
		lacking     int // second replicas that do not fit
	}{
		"all just fit":                     {even, even, 26, 0},
		"three do not fit":                 {even, even, 25, 3},
		"none fits":                        {even, even, 18, 24},
		"second replicas change nothing":   {even, repaired, 25, 3},
		"third replicas have taken space":  {even, withThirds, 25, 8},
		"a node has every short partition": {allOnA, allOnA, 24, 6},
	} {
		room := repairRoom{alive, test.before, map[string]int{"a": test.slots, "b": test.slots, "c": test.slots}}
		if got, want := room.maxShort(test.now), test.lacking+spareSlots; got != want {
			t.Errorf("%s: %d partitions may stay short, want %d", name, got, want)
		}
	}
}

func TestRestartedSnapshotCountsOnlyForItsPartitionAndToSurvivor(t *testing.T) {
	const log = "WARN a snapshot begins again: the last one was interrupted partition=12 to=peer1 attempt=2\n" +
		"WARN a snapshot begins again: the last one was interrupted partition=7 to=peer10 attempt=2\n"
	alive := survivors{"a": {Node: &harness.Node{Name: "peer1"}}}
	for p, want := range map[int]bool{12: true, 1: false, 7: false} {
		if got := alive.restartedSnapshot(log, p); got != want {
			t.Errorf("partition %d: got %t, want %t", p, got, want)
		}
	}
}
