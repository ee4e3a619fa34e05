package diagnosis

import (
	"strings"
	"testing"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
)

func TestStatusAdvisesLoweringRepairReserveThatTakesHalfOfDisk(t *testing.T) {
	disk := &status.Disk{Total: 1000}
	s := healthOf([]string{"a", "b", "c"}, "", func(_ *partition.Map, s *status.Status) {
		s.Shortfalls = []status.Shortfall{{Node: "a", Bytes: 1}}
		s.Nodes[0].Disk, s.Nodes[0].Replicas = disk, &status.ReplicaReport{RepairReserve: 499}
		s.Nodes[1].Disk, s.Nodes[1].Replicas = disk, &status.ReplicaReport{RepairReserve: 500}
	})
	if got := strings.Join(s.Notes, "\n"); !strings.HasSuffix(got, "lower --repair-reserve, which reserves half of the space on b") {
		t.Errorf("the notes are %q", got)
	}
}
