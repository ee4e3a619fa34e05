package diagnosis

import (
	"fmt"
	"maps"
	"slices"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition/kv"
)

// noteEvictions adds a note for each node that keeps evicting connections that are still in use.
func (s *evaluation) noteEvictions() {
	for _, node := range s.Nodes {
		if !node.Responsive || node.Evicting == nil {
			continue
		}

		how := "restart it with"
		if isInMemory(node) {
			how = "add a node with"
		}

		remedy := "this node's limit cannot be raised, so use fewer connections"
		switch node.Evicting.RaisedBy {
		case status.MoreFiles:
			remedy = how + " a higher open file limit (ulimit -n), or use fewer connections"
		case status.MoreMemory:
			remedy = how + " more memory (every 2 GiB allow 4096, or every 3 GiB without a data directory), or use fewer connections"
		}
		s.Notes = append(s.Notes, fmt.Sprintf("%s keeps closing connections that clients still use, because it has reached its limit of %d; %s",
			node.Name, node.Evicting.Limit, remedy))
	}
}

// noteRefusals adds a note for each limit at which a node keeps refusing requests.
func (s *evaluation) noteRefusals() {
	for _, node := range s.Nodes {
		if !node.Responsive {
			continue
		}
		for _, limit := range slices.Sorted(maps.Keys(node.Refusing)) {
			s.Notes = append(s.Notes, fmt.Sprintf("%s keeps refusing requests, because it has reached its limit on %s, which is %d; %s",
				node.Name, limit, node.Refusing[limit], kv.LimitRemedy(limit)))
		}
	}
}
