package diagnosis

import (
	"fmt"
	"time"

	"pipelinedht/cmd/internal/status"
)

// noteExpiryLagAbove is the expiry lag above which the status adds a note. It exceeds the lag caused by a failover or a
// restart.
const noteExpiryLagAbove = time.Minute

// noteExpiryLag adds a note about nodes that are late in deleting expired keys or stored results of requests.
func (s *evaluation) noteExpiryLag() {
	var behind []status.NodeStatus
	var longest time.Duration
	for _, node := range s.Nodes {
		if node.Responsive && node.ExpiryLag > noteExpiryLagAbove {
			behind = append(behind, node)
			longest = max(longest, node.ExpiryLag)
		}
	}

	if len(behind) > 0 {
		s.Notes = append(s.Notes, fmt.Sprintf("expired keys or transaction results are deleted up to %v late on %s, and use space until then; "+
			"if the delay grows, add memory, faster disks or nodes", longest, formatNames(behind)))
	}
}
