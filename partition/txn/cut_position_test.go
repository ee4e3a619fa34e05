package txn

import (
	"reflect"
	"testing"

	"pipelinedht/partition"
)

// Backups store this text, so later releases must read it.
func TestCutPositionEncodingIsStableAndDetectsCorruption(t *testing.T) {
	const text = "AcEBCQIAAAesAl79dEk"
	want := CutPosition{Cluster: 0xc1, Mark: 9, Last: []partition.EntryID{{}, {Term: 7, Seq: 300}}}
	if got, ok := ParseCutPosition(text); !ok || !reflect.DeepEqual(got, want) || want.String() != text {
		t.Fatalf("got %s and %s, want %s", got, want, text)
	}
	for i := range text {
		for _, damaged := range []string{text[:i], text[:i] + "~" + text[i+1:], text[:i] + "5" + text[i+1:]} {
			if _, ok := ParseCutPosition(damaged); ok && damaged != text {
				t.Errorf("%q is accepted", damaged)
			}
		}
	}
}
