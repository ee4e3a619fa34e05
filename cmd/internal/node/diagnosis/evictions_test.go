package diagnosis

import (
	"strings"
	"testing"

	"pipelinedht/cmd/internal/status"
)

func TestEvictionNoteSaysWhatRaisesLimit(t *testing.T) {
	for raisedBy, want := range map[string]string{status.MoreFiles: "ulimit -n", status.MoreMemory: "more memory", "": "cannot be raised"} {
		s := newEvaluation(1, "a")
		s.Nodes = []status.NodeStatus{
			{Name: "silent"},
			{Name: "a", Responsive: true, NodeReport: &status.NodeReport{}},
			{Name: "b", Responsive: true, NodeReport: &status.NodeReport{Evicting: &status.Evicting{Limit: 96, RaisedBy: raisedBy}}},
		}

		s.noteEvictions()
		if len(s.Notes) != 1 || !strings.HasPrefix(s.Notes[0], "b keeps") || !strings.Contains(s.Notes[0], want) {
			t.Errorf("raised by %q: got %q, want one note about b with %q", raisedBy, s.Notes, want)
		}
	}
}
