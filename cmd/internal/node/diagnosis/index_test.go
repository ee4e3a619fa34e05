package diagnosis

import (
	"strings"
	"testing"

	"pipelinedht/cmd/internal/status"
)

func TestStatusReportsNodesWithoutKeyIndex(t *testing.T) {
	s := newEvaluation(1, "a")
	s.Keys, s.Nodes = new(int64(noteBuildFrom)), []status.NodeStatus{{Name: "silent"}}
	for name, state := range map[string]string{"a": "ready", "b": "building", "c": "no_room", "d": "waiting", "older": ""} {
		s.Nodes = append(s.Nodes, status.NodeStatus{Name: name, Responsive: true, NodeReport: &status.NodeReport{Index: state}})
	}
	s.noteIndexes()
	if len(s.Notes) != 2 || !strings.HasSuffix(s.Notes[0], "built on b") || !strings.Contains(s.Notes[1], "no room for the key index on c;") {
		t.Errorf("got %q", s.Notes)
	}
}
