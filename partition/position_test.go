package partition_test

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"pipelinedht/partition"
	"pipelinedht/tests/soak"
)

// history draws the entry IDs of a log that begins with prefix. The sequences have no gaps, and the terms
// never fall. New terms are above floor.
func history(t *rapid.T, name string, prefix []partition.EntryID, floor partition.Term) []partition.EntryID {
	log := append([]partition.EntryID(nil), prefix...)
	term := floor
	for range rapid.IntRange(0, 12).Draw(t, name+" entries") {
		if rapid.IntRange(0, 3).Draw(t, name+" new term") == 0 {
			term++
		}
		log = append(log, partition.EntryID{Term: term, Seq: partition.Seq(len(log) + 1)})
	}
	return log
}

// positionOf returns the position of a log whose first records were trimmed.
func positionOf(t *rapid.T, log []partition.EntryID, trimmed int) partition.Position {
	p := partition.Position{LogStart: 1}
	for _, id := range log {
		if !p.Extend(&partition.LogRecord{ID: id}) {
			t.Fatalf("%v does not extend %+v", id, p)
		}
	}
	if trimmed > 0 {
		p.Trim(partition.Seq(trimmed))
	}
	return p
}

// Two logs diverge after some entry. The result is compared with a linear search.
func TestPositionFindsLastSharedEntryOfDivergedLogs(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		shared := history(t, "shared", nil, 1)
		// Two primaries never have the same term, so the terms after the fork differ.
		logA, logB := history(t, "a", shared, 100), history(t, "b", shared, 200)
		cutA := rapid.IntRange(0, len(logA)).Draw(t, "a trimmed")
		cutB := rapid.IntRange(0, len(logB)).Draw(t, "b trimmed")
		a, b := positionOf(t, logA, cutA), positionOf(t, logB, cutB)

		var want partition.EntryID
		found := cutA == 0 && cutB == 0
		for i := range min(len(logA), len(logB)) {
			if logA[i] == logB[i] && i+1 >= cutA && i+1 >= cutB {
				want, found = logA[i], true
			}
		}
		got, ok := a.Common(&b)
		if ok != found || ok && got != want {
			t.Fatalf("%+v and %+v: got %v, %v, want %v, %v", a, b, got, ok, want, found)
		}
	})
}

func TestPositionReturnsOnlyRetainedEntryIDsAfterTruncation(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		log := history(t, "log", nil, 1)
		trimmed := rapid.IntRange(0, len(log)).Draw(t, "trimmed")
		kept := rapid.IntRange(trimmed, len(log)).Draw(t, "kept")
		p := positionOf(t, log, trimmed)
		before := p
		var last partition.EntryID
		if kept > 0 {
			last = log[kept-1]
		}
		if wrong := (partition.EntryID{Term: 99, Seq: last.Seq}); p.Cut(wrong) {
			t.Fatalf("%+v was cut after %v, which it does not have", before, wrong)
		}
		if !p.Cut(last) {
			t.Fatalf("%+v was not cut after %v", before, last)
		}
		for seq := range partition.Seq(len(log) + 2) {
			got, ok := p.IDAt(seq)
			want := int(seq) >= trimmed && int(seq) <= kept
			if ok != want || ok && seq > 0 && got != log[seq-1] {
				t.Fatalf("IDAt(%d) of %+v, trimmed %d, cut after %d: got %v, %v", seq, p, trimmed, kept, got, ok)
			}
		}
	})
}

// Positions share Terms. So extending one must not change another.
func TestPositionExtendDoesNotAliasTerms(t *testing.T) {
	p := partition.Position{LogStart: 1}
	p.Extend(&partition.LogRecord{ID: partition.EntryID{Term: 1, Seq: 1}, Timestamp: 5})
	q, r := p, p
	q.Extend(&partition.LogRecord{ID: partition.EntryID{Term: 2, Seq: 2}, Timestamp: 9, KeepsTimestamp: true})
	r.Extend(&partition.LogRecord{ID: partition.EntryID{Term: 3, Seq: 2}, Timestamp: 7})
	if len(p.Terms) != 1 || q.TermAt(2).Term != 2 || r.TermAt(2).Term != 3 || q.Timestamp != 5 || r.Timestamp != 7 {
		t.Errorf("got %+v, %+v, %+v", p, q, r)
	}
	for _, id := range []partition.EntryID{{Term: 3, Seq: 2}, {Term: 3, Seq: 4}, {Term: 2, Seq: 3}} {
		if r.Extend(&partition.LogRecord{ID: id}) {
			t.Errorf("%v extends a log that ends at 3/2", id)
		}
	}
	if at := partition.PositionAfter(partition.EntryID{Term: 3, Seq: 7}); at.LogStart != 8 || at.TermAt(7).Term != 3 {
		t.Errorf("a log after 3/7: %+v", at)
	}
}

// Two logs diverge after some entry. Each entry of one is looked up in the other.
func TestPositionReportsDivergedEntriesAsMissing(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		shared := history(t, "shared", nil, 1)
		log, other := history(t, "log", shared, 100), history(t, "other", shared, 200)
		trimmed := rapid.IntRange(0, len(log)).Draw(t, "trimmed")
		p := positionOf(t, log, trimmed)
		for _, id := range other {
			has := slices.Contains(log, id)
			if lacks := p.Lacks(id); lacks && has || !lacks && !has && trimmed == 0 {
				t.Fatalf("%+v has %v: %v, lacks it: %v", p, id, has, lacks)
			}
		}
	})
}
