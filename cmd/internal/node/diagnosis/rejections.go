package diagnosis

import (
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/cmd/internal/status"
)

// isRejecting reports whether a node is marked down, although a process at its address is running and rejects this
// node, for example because of another secret. Restarting or forgetting such a node would not help.
func (s *evaluation) isRejecting(node status.NodeStatus) bool {
	return node.State == status.NodeDown && s.rejections[node.ID] != ""
}

func (s *evaluation) reportRejections() {
	if s.uncalled.Text != "" {
		s.addReason("%s", s.uncalled)
	}
	for _, node := range s.Nodes {
		if s.isRejecting(node) {
			s.addReason("%s, but the node at its address %s is running, and rejects connections from %s; %s",
				downPhrase(&node), node.Address, s.AnsweredBy, remedy.Inspect.As(s.rejections[node.ID]))
		}
	}
}
