package repository

import (
	"errors"
	"strings"
	"testing"

	"pipelinedht/httpapi/client"
	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

func TestRepositoryRejectsStaleCloneButAcceptsRelabelledCluster(t *testing.T) {
	const behind, latest, ahead = 1, 2, 3
	cutOf := func(label string, seq partition.Seq) *client.Cut {
		return &client.Cut{Label: label, Position: txn.CutPosition{Last: []partition.EntryID{{Term: 1, Seq: seq}}}.String()}
	}
	for name, c := range map[string]struct {
		earlier         string // the labels of the points so far
		cut             *client.Cut
		full, isRefused bool
	}{
		"a drill":                      {earlier: "production", cut: cutOf("drill", behind), isRefused: true},
		"a drill during a relabelling": {earlier: "production,", cut: cutOf("drill", behind), isRefused: true},
		"a drill that takes over":      {earlier: "production", cut: cutOf("drill", behind), full: true},
		"a new label":                  {earlier: "production", cut: cutOf("renamed", ahead)},
		"production after a drill":     {earlier: "production,drill", cut: cutOf("production", behind)},
		"old disks without a label":    {earlier: "production", cut: cutOf("", behind)},
		"old disks with a first label": {earlier: "", cut: cutOf("production", behind)},
	} {
		next := &plan{Full: c.full}
		for label := range strings.SplitSeq(c.earlier, ",") {
			next.latest = next.manifestFor(cutOf(label, latest))
		}

		if err := next.checkCluster(c.cut); errors.Is(err, ErrMismatch) != c.isRefused {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// A clone that has every write is indistinguishable from production with a new label.
func TestBackupAcceptsUpToDateCloneAndReportsChangedLabel(t *testing.T) {
	position := txn.CutPosition{Last: []partition.EntryID{{Term: 1, Seq: 2}}}.String()
	for label, want := range map[string]string{"drill": "production", "production": "", "": ""} {
		next := &plan{isFullDue: true}
		next.latest = next.manifestFor(&client.Cut{Label: "production", Position: position})
		cut := client.Cut{Label: label, Position: position}

		err := next.checkCluster(&cut)
		added, _ := next.pointFor(cut)

		if err != nil || added.FormerLabel != want {
			t.Errorf("label %q: got %q, %v, want %q", label, added.FormerLabel, err, want)
		}
	}
}
