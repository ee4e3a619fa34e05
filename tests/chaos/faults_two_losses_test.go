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

func TestShortPartitionIsRepairableOnlyIfAnotherSurvivorHasRoom(t *testing.T) {
	alive := survivors{"a": {}, "b": {}, "c": {}} // x and y are lost
	// Each survivor has 18 replicas, and 24 partitions are short.
	unrepaired := ringOf([]string{"abx", "bcx", "acy", "axy", "bxy", "cxy"}, 5, 5, 5, 8, 8, 8)

	for name, test := range map[string]struct {
		ring  *harness.Ring
		slots int // on each survivor
		want  int
	}{
		"all fit":                                {unrepaired, 30, 24},
		"three do not fit":                       {unrepaired, 25, 21},
		"the survivors are overfull":             {unrepaired, 17, 0},
		"the repair has used all slots":          {ringOf([]string{"ab", "bc", "ac", "a", "b", "c"}, 12, 12, 12, 1, 1, 1), 25, 0},
		"third replicas have taken slots":        {ringOf([]string{"abc", "bc", "ac", "a", "b", "c"}, 5, 5, 5, 8, 8, 8), 25, 16},
		"only the partitions' own node has room": {ringOf([]string{"ab", "ac", "bc", "abc", "c"}, 21, 16, 16, 9, 2), 46, 0},
	} {
		slotsOn := map[string]int{"a": test.slots, "b": test.slots, "c": test.slots}
		if got := alive.countRepairable(test.ring, slotsOn); got != test.want {
			t.Errorf("%s: got %d repairable partitions, want %d", name, got, test.want)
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
