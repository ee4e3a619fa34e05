//go:build e2e

package deploy_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
)

// alertCases returns all scenarios. Each starts from a healthy cluster.
func alertCases(t *testing.T, seen scrapes) []alertCase {
	return slices.Concat(outageCases(seen), requestCases(t), diskAndFileCases(t), settingCases(t))
}

// outageCases are cases of nodes that are down or cut off.
func outageCases(seen scrapes) []alertCase {
	return []alertCase{
		{"nothing happens", 2, func(metricHistory) {}, nil},
		{"all nodes die", 2, func(h metricHistory) {
			for _, name := range []string{"peer1", "peer2", "peer3"} {
				h.markStale(name, 60)
			}
		}, []string{"DHTDown", "DHTNodeDown"}},
		{"Prometheus knows no node any more", 2, func(h metricHistory) { clear(h) }, []string{"DHTDown"}},
		{"one node dies", 2, func(h metricHistory) {
			maps.Copy(h, mergeHistories(seen.oneDead...))
			h.markStale("peer3", 60)
		}, []string{"DHTNodeDown", "DHTCopiesMissing"}},
		{"quorum is lost", 2, func(h metricHistory) {
			maps.Copy(h, mergeHistories(seen.twoDead...))
			h.markStale("peer2", 60)
			h.markStale("peer3", 60)
		}, []string{"DHTDown", "DHTNodeDown", "DHTNodeNotReady"}},
		{"a node is cut off, and the others have replaced it", 2, func(h metricHistory) {
			maps.Copy(h, seen.twoDead[0])
		}, []string{"DHTNodeNotReady"}},
	}
}

// requestCases are cases about the requests of clients.
func requestCases(t *testing.T) []alertCase {
	// slowPuts sets the number of PUTs per minute, and how many of them take less than half a second.
	slowPuts := func(h metricHistory, all, fast int) {
		for limit, count := range map[string]int{"0.1": fast, "0.5": fast, "1": all, "+Inf": all} {
			h.set(t, "peer1", map[string]string{
				fmt.Sprintf(`dht_operation_seconds_bucket{kind="write",le=%q}`, limit): fmt.Sprintf("0+%dx%d", count, historyMinutes),
			})
		}
		h.set(t, "peer1", map[string]string{
			`dht_operation_seconds_count{kind="write"}`: fmt.Sprintf("0+%dx%d", all, historyMinutes),
		})
	}

	return []alertCase{
		{"the log collector stalls", 2, func(h metricHistory) {
			h.set(t, "peer1", map[string]string{"dht_log_lines_dropped_total": "0+5x600"})
		}, []string{"DHTLogLosesLines"}},
		{"a node keeps evicting connections", 2, func(h metricHistory) {
			h.set(t, "peer1", map[string]string{`dht_limit_rejected_total{limit="connections"}`: "0+50x600"})
		}, []string{"DHTLimitReached"}},
		{"two bursts of requests are rejected", 2, func(h metricHistory) {
			h.set(t, "peer1", map[string]string{`dht_limit_rejected_total{limit="requests"}`: "0x60 5000x50 9000x500"})
		}, nil},
		{"one request in a hundred fails", 2, func(h metricHistory) {
			h.setPuts(t, "ok", "0+1000x600")
			h.setPuts(t, "failed", "0+11x600")
		}, []string{"DHTRequestsFail"}},
		{"few clients, and each gets an error", 2, func(h metricHistory) { h.setPuts(t, "failed", "0+1x600") }, []string{"DHTRequestsFail"}},
		{"a quiet night: one request a minute, a few of which fail", 10, func(h metricHistory) {
			h.setPuts(t, "ok", "0+1x600")
			h.setPuts(t, "failed", "0x100 1x3 2x200 3x2 4x3 5x300")
			slowPuts(h, 1, 0)
		}, nil},
		{"half of the conditions do not hold", 2, func(h metricHistory) {
			h.setPuts(t, "ok", "0+100x600")
			h.setPuts(t, "conflict", "0+100x600")
		}, nil},
		{"a slow disk: most writes take a second", 2, func(h metricHistory) { slowPuts(h, 100, 20) }, []string{"DHTRequestsSlow"}},
		{"one write in twenty is a large value over a slow line", 2, func(h metricHistory) { slowPuts(h, 100, 95) }, nil},
	}
}

// diskAndFileCases are cases about the disk and the files of a single node. The disk starts with 50 GB free.
func diskAndFileCases(t *testing.T) []alertCase {
	const fromFull = "50000000000"
	single := func(alert, series, values string) alertCase {
		return alertCase{series, 2, func(h metricHistory) { h.set(t, "peer3", map[string]string{series: values}) }, []string{alert}}
	}

	return []alertCase{
		{"a node joins, and copies 36 GB in five hours", 10, func(h metricHistory) {
			h.set(t, "peer3", map[string]string{
				"dht_ready":                     "0x300 1x300",
				"dht_copies_to_get":             "900-3x300 0x300",
				"dht_partitions_lacking_copies": "900-3x300 0x300",
				"dht_disk_free_bytes":           fromFull + "-120000000x300 14000000000x300",
			})
			for _, other := range []string{"peer1", "peer2"} {
				h.set(t, other, map[string]string{"dht_partitions_lacking_copies": "900-3x300 0x300"})
			}
		}, nil},
		{"a disk fills by 3 GB an hour", 10, func(h metricHistory) {
			h.set(t, "peer3", map[string]string{"dht_disk_free_bytes": fromFull + "-50000000x300 5000000000x300"})
		}, []string{"DHTDiskFillsUp"}},
		{"a replica transfer is stuck", 2, func(h metricHistory) {
			h.set(t, "peer3", map[string]string{"dht_ready": "0x600", "dht_copies_to_get": "7x600"})
		}, []string{"DHTNodeNotReady"}},
		single("DHTNodeFull", "dht_disk_read_only", "0x60 1x540"),
		single("DHTRepairWaitsForRoom", "dht_partitions_without_room", "0x60 12x540"),
		single("DHTLossWouldNotFit", `dht_repair_shortfall_bytes{lost="node"}`, "0x60 5000000000x540"),
		single("DHTNodeSlow", `dht_slow{why="disk"}`, "0x60 1x540"),
		single("DHTMapsDiverged", "dht_maps_diverged", "0x60 1x540"),
		single("DHTReplicasDiffer", "dht_differing_keys", "0x60 1x540"),
		single("DHTDiskDamages", "dht_copies_found_damaged_total", "0x60 1x540"),
		single("DHTDiskDamages", "dht_damage_irreparable", "1x600"),
		single("DHTCertificateEnds", `dht_certificate_days_left{for="clients"}`, "14x60 13x540"),
		single("DHTFileUnusable", `dht_file_unusable{file="tokens"}`, "0x60 1x540"),
		single("DHTBackupOverdue", "dht_backup_overdue", "0x60 1x540"),
		{"a node that is cut off hears of no backups", 2, func(h metricHistory) {
			h.set(t, "peer3", map[string]string{"dht_ready": "0x600", "dht_backup_overdue": "0x20 1x580"})
		}, []string{"DHTNodeNotReady"}},
		single("DHTKeysUnavailable", "dht_partitions_unserved", "0x60 7x540"),
		single("DHTWritesRefused", "dht_partitions_unwritable", "0x60 7x540"),
		{"writes pause during a repair", 2, func(h metricHistory) {
			h.set(t, "peer3", map[string]string{"dht_partitions_unwritable": "0x60 7 0x539"})
		}, nil},
	}
}

// settingCases are cases of a setting that differs between nodes.
func settingCases(t *testing.T) []alertCase {
	const series = `dht_setting_differs{setting="max-value"}`
	return []alertCase{
		{"a rolling change takes 55 minutes", 2, func(h metricHistory) {
			h.set(t, "peer1", map[string]string{series: "0x10 1x55 0x535"})
		}, nil},
		{"a rolling change misses a node, and the Raft leader changes", 2, func(h metricHistory) {
			h.set(t, "peer1", map[string]string{series: "0x30 1x40 stale"})
			h.set(t, "peer2", map[string]string{series: "_x74 1x500"})
		}, []string{"DHTSettingsDiffer"}},
	}
}
