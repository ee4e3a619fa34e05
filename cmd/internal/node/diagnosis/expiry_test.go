package diagnosis

import (
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/status"
)

func TestStatusReportsNodesWithExpiryLag(t *testing.T) {
	s := newEvaluation(1, "a")
	s.Nodes = []status.NodeStatus{{Name: "silent"}}
	for name, lag := range map[string]time.Duration{"a": 0, "b": time.Minute, "c": 90 * time.Second} {
		s.Nodes = append(s.Nodes, status.NodeStatus{Name: name, Responsive: true, NodeReport: &status.NodeReport{ExpiryLag: lag}})
	}

	s.noteExpiryLag()
	if len(s.Notes) != 1 || !strings.Contains(s.Notes[0], "1m30s late on c,") {
		t.Errorf("got %q", s.Notes)
	}
}
