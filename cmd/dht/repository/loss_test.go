package repository

import (
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

func TestDataLossIsDetectedBetweenRestorePoints(t *testing.T) {
	at := func(term partition.Term, seq partition.Seq, lostAt partition.RingVersion) string {
		return txn.CutPosition{Last: []partition.EntryID{{Term: 1, Seq: 1}, {Term: term, Seq: seq}}, LostAt: lostAt}.String()
	}
	for name, c := range map[string]struct {
		earlier, later, whyFull string
		rolledBack              bool
		want                    Loss
	}{
		"idle":                         {earlier: at(5, 10, 0), later: at(5, 10, 0)},
		"a failover":                   {earlier: at(5, 10, 0), later: at(7, 11, 0)},
		"an older release":             {earlier: "", later: at(7, 11, 6)},
		"a loss that is known":         {earlier: at(5, 10, 6), later: at(6, 11, 6)},
		"a loss before the upgrade":    {earlier: at(5, 10, 0), later: at(5, 11, 3)},
		"emptied":                      {earlier: at(5, 10, 0), later: at(0, 0, 6), want: GivenUp},
		"emptied, and written again":   {earlier: at(5, 10, 3), later: at(6, 99, 6), want: GivenUp},
		"an old disk":                  {earlier: at(5, 10, 0), later: at(5, 8, 0), want: RolledBack},
		"an old disk, with new writes": {earlier: at(5, 10, 0), later: at(7, 10, 0), want: RolledBack},
		"all disks, in an older term":  {earlier: at(5, 10, 0), later: at(4, 99, 0), want: RolledBack},
		"all disks, in the same term":  {earlier: at(5, 10, 0), later: at(5, 99, 0), rolledBack: true, want: RolledBack},
	} {
		cut := &client.Cut{Position: c.later, RolledBack: c.rolledBack}
		if got := lossBetween(&manifest{Position: c.earlier}, cut); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestDataLossMarkerIsKeptUntilItsBackupExpires(t *testing.T) {
	w := newWorld(t)
	old := w.grow("fi")
	w.cut.Cluster = "two"
	marker := w.grow("F").ID + Replaced.ext()
	w.grow("i")

	points := w.expectWhole()
	for i := range points {
		if before, ok := BeforeLoss(points, i); ok != (i == 2) || (ok && before.ID != old.ID) {
			t.Errorf("point %d: got %q, %v", i, before.ID, ok)
		}
	}

	w.grow("F")
	w.expectExpires(time.Second, 2)
	if _, ok := w.store.objects[marker]; ok {
		t.Error("the marker has outlived its chain")
	}

	w.store.objects[marker] = nil // as the --keep of an older release leaves it
	w.expectWhole()
}

func TestLastBackupBeforeDataLossDoesNotExpireDuringOutage(t *testing.T) {
	var chains []chain
	for i, minute := range []time.Duration{0, 120, 125, 131} {
		chains = append(chains, chain{newPoint(i+1, 0, endOfCentury.Add(minute*time.Minute))})
	}
	chains[1][0].Loss = GivenUp

	if old := countOld(chains[:3], 10*time.Minute); old != 0 {
		t.Error("the last point before the loss has expired during the outage")
	}
	if old := countOld(chains, 10*time.Minute); old != 2 {
		t.Errorf("11 minutes after the loss, %d chains are old, want 2", old)
	}
}
