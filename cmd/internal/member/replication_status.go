package member

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// CountMissingReplicas counts the replicas that are still to be built on available peers, and have a live source.
func CountMissingReplicas(v health.View) (count int) {
	for i := range v.Map.Rows {
		row := &v.Map.Rows[i]
		for _, id := range row.Target {
			if !slices.Contains(row.InSync, id) && !v.IsUnavailable(id) && countLive(v, row) > 0 {
				count++
			}
		}
	}
	return count
}

// CountUnderReplicated counts the under-replicated partitions, by how many live in-sync replicas they lack.
func CountUnderReplicated(v health.View) map[int]int {
	counts := make(map[int]int)
	wanted := v.Map.WantedReplicas()
	for i := range v.Map.Rows {
		if missing := wanted - countLive(v, &v.Map.Rows[i]); missing > 0 {
			counts[missing]++
		}
	}
	return counts
}

// CountUnwritable counts the partitions that are served, but have too few in-sync replicas for writes.
func CountUnwritable(v health.View) int {
	return CountRows(v.Map, func(row *partition.Row) bool { return row.IsShort() && countLive(v, row) > 0 })
}

func CountRows(m *partition.Map, match func(*partition.Row) bool) (count int) {
	for i := range m.Rows {
		if match(&m.Rows[i]) {
			count++
		}
	}
	return count
}

// countLive counts the row's in-sync replicas on available peers.
func countLive(v health.View, row *partition.Row) (count int) {
	for _, id := range row.InSync {
		if !v.IsUnavailable(id) {
			count++
		}
	}
	return count
}
