package diagnosis

import (
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition/storage"
)

// noteBuildFrom is the number of keys from which the build of an index lasts long enough to be worth a note.
const noteBuildFrom = 10000

// noteIndexes notes the nodes that list keys without their index.
func (s *evaluation) noteIndexes() {
	byState := make(map[storage.IndexState][]status.NodeStatus)
	for _, node := range s.Nodes {
		if node.Answers {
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
		if len(s.fullButReady()) == 0 { // Otherwise a reason has the same advice.
			note += "; " + fullRemedy(withoutRoom)
		}
		s.Notes = append(s.Notes, note)
	}
}
