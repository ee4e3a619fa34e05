package diagnosis

import (
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition/storage"
)

// noteBuildFrom is the minimum number of keys for a note about a running index build. Smaller builds finish quickly.
const noteBuildFrom = 10000

// noteIndexes notes the nodes whose listings are slow because their key index is not ready.
func (s *evaluation) noteIndexes() {
	byState := make(map[storage.IndexState][]status.NodeStatus)
	for _, node := range s.Nodes {
		if node.Responsive {
			state := storage.IndexState(node.Index)
			byState[state] = append(byState[state], node)
		}
	}

	building := byState[storage.IndexBuilding]
	withoutRoom := byState[storage.IndexNoRoom]
	if len(building) > 0 && s.Keys != nil && *s.Keys >= noteBuildFrom {
		s.Notes = append(s.Notes, "listings are slow until the key index is built on "+formatNames(building))
	}
	if len(withoutRoom) > 0 {
		note := "listings are slow, because there is no room for the key index on " + formatNames(withoutRoom)
		if len(s.fullButReady()) == 0 { // otherwise reportFull has given the same advice
			note += "; " + s.fullRemedy(withoutRoom).Text
		}
		s.Notes = append(s.Notes, note)
	}
}
