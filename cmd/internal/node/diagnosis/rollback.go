package diagnosis

import (
	"fmt"
	"time"

	"pipelinedht/cmd/internal/english"
)

// noteRollbacks says what may be wrong after a node has started from an old image of its disk.
func (s *evaluation) noteRollbacks() {
	for _, node := range s.Nodes {
		if !node.Responsive || node.Rollback == nil {
			continue
		}

		note := fmt.Sprintf("%s found at %s that another node had started from an old disk image, and copied its newer data to the cluster; "+
			"writes that only the restored node had are lost", node.Name, node.Rollback.At.UTC().Format(time.RFC3339))
		if merged := node.Rollback.Merged; merged > 0 {
			note += fmt.Sprintf("; in %s the data had to be merged, so deleted keys may be back, and counters or transactions may be wrong; "+
				"to compare with a backup: dht restore BACKUP --exact --dry-run", english.Count(merged, "partition", "partitions"))
		}
		s.Notes = append(s.Notes, note)
	}
}
