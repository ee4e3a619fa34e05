package diagnosis

import (
	"fmt"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/transport"
)

// noteAcceptedComments names the nodes at which a comment counts as a secret. It is only a note, because a rolling
// upgrade that waits for a healthy cluster is what usually ends it.
func (s *evaluation) noteAcceptedComments() {
	var nodes []status.NodeStatus
	for _, node := range s.Nodes {
		if node.Answers && node.SecretComment != "" {
			nodes = append(nodes, node)
		}
	}
	if nodes == nil {
		return
	}

	where := english.List(nodes, func(n status.NodeStatus) string { return n.Name + " (" + n.SecretComment + ")" })
	s.Notes = append(s.Notes, fmt.Sprintf("a comment counts as a cluster secret at %s, so whoever guesses it can act as a node; "+
		"that ends once all nodes are upgraded, are up, and have the same secret; to end it by hand, %s", where, transport.CommentRemedy))
}
