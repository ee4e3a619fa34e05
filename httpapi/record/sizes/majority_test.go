package sizes

import (
	"strings"
	"testing"
)

func TestSizeReportNamesDeepestFolderHoldingMajorityOfBytes(t *testing.T) {
	for keys, want := range map[string]string{
		"a/b/c/1 a/b/c/2 a/d/1":       "a/b/c/",
		"a/a/1 a/b/c/1 a/b/d/1 a/b/e": "a/b/",
		"a/b/1 a/c/1":                 "",
		"a/1 a/2":                     "", // the report has its row anyway
		strings.Repeat("x:", 100):     strings.Repeat("x:", maxDepth+1),
	} {
		tally := Tally{Limit: 1}
		for key := range strings.FieldsSeq(keys) {
			tally.Add([]byte(key), 1000)
		}

		got := ""
		if most := tally.Finish().Most; most != nil {
			got = most.Name()
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", keys, got, want)
		}
	}
}
