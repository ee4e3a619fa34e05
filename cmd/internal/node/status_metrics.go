package node

import (
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"pipelinedht/cmd/internal/build"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node/capacity"
	"pipelinedht/cmd/internal/node/diagnosis"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/host"
	"pipelinedht/partition/kv"
	"pipelinedht/partition/latency"
	"pipelinedht/partition/storage"
)

// newRegistry returns a registry with the node's metrics, to which the HTTP server adds its own. deploy/alerts.yml
// and deploy/grafana.json use them.
func newRegistry(n *Node) *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(collector{n})
	return r
}

// collector collects the node's metrics for Prometheus. Counters reset when the node changes clusters, as they do
// at a restart.
type collector struct{ n *Node }

// Describe sends nothing, which makes the collector unchecked: the set of metrics varies, for example with TLS.
func (collector) Describe(chan<- *prometheus.Desc) {}

type metricSink chan<- prometheus.Metric

func (s metricSink) send(kind prometheus.ValueType, name, help string, value float64, labels prometheus.Labels) {
	s <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, labels), kind, value)
}

func (s metricSink) gauge(name, help string, value float64) {
	s.send(prometheus.GaugeValue, name, help, value, nil)
}
func (s metricSink) counter(name, help string, value int64) {
	s.send(prometheus.CounterValue, name, help, float64(value), nil)
}

func (s metricSink) flag(name, help string, value bool, labels prometheus.Labels) {
	number := 0.0
	if value {
		number = 1
	}
	s.send(prometheus.GaugeValue, name, help, number, labels)
}

func (s metricSink) histogram(name, help string, counts latency.Counts, labels prometheus.Labels) {
	total, upTo := counts.Cumulative()
	s <- prometheus.MustNewConstHistogram(prometheus.NewDesc(name, help, nil, labels), total, counts.Seconds, upTo)
}

func (c collector) Collect(to chan<- prometheus.Metric) {
	n := c.n
	s := metricSink(to)
	s.flag("dht_ready", "1 if /readyz answers 200.", n.Ready() == nil, nil)
	s.send(prometheus.GaugeValue, "dht_build_info", "Always 1. The labels name the node's release.", 1,
		prometheus.Labels{"version": build.Current().Version, "commit": build.Current().Commit})

	c.collectOperations(s)
	c.collectLimits(s)
	c.collectCluster(s)
	c.collectDivergence(s)
	c.collectHost(s)
	c.collectSlowness(s)
	c.collectReplicas(s)
	c.collectBackup(s)

	var space status.Disk
	if known := n.disk.Space(); known != nil {
		space = *known
	}
	s.gauge("dht_disk_free_bytes", "Free bytes on the disk of the data directory. In memory: free bytes for records, or 0 without a memory limit.",
		float64(space.Free))
	s.gauge("dht_disk_reserve_bytes", "Free bytes below which the node refuses new values.", float64(space.Reserve))
	s.flag("dht_disk_read_only", "1 if the node refuses new values because it is out of space.", space.ReadOnly, nil)
	s.gauge("dht_repair_reserve_bytes", "Free bytes above the disk reserve that new replicas leave to clients.", float64(n.capacity.RepairReserve()))
	s.gauge("dht_stored_bytes", "Bytes that the data takes on disk, or in memory without a data directory.", float64(n.disk.Stored()))
	s.gauge("dht_memory_limit_bytes", "Memory limit of the process in bytes; 0 if there is none.", float64(n.memory.Use().Limit))
	c.collectSecurity(s)
}

func (c collector) collectOperations(s metricSink) {
	c.n.service.EachOperationCount(func(verb kv.Verb, result kv.Result, count uint64) {
		s.send(prometheus.CounterValue, "dht_operations_total", "Operations of this node's clients. Each line of a batch or transaction is one.",
			float64(count), prometheus.Labels{"op": verb.String(), "result": result.String()})
	})
	for kind, load := range c.n.service.Operations() {
		s.histogram("dht_operation_seconds", "Latency of operations. Excludes watches, long polls and background work.",
			latency.Counts{Seconds: load.Seconds, Buckets: load.Buckets}, prometheus.Labels{"kind": kind})
	}

	var dropped int64
	if c.n.cfg.DroppedLogLines != nil {
		dropped = c.n.cfg.DroppedLogLines()
	}
	s.counter("dht_log_lines_dropped_total", "Log lines that were lost, because the log was not read in time.", dropped)
}

func (c collector) collectLimits(s metricSink) {
	for name, usage := range c.n.limitUsage() {
		labels := prometheus.Labels{"limit": name}
		s.send(prometheus.GaugeValue, "dht_limit_size", "Size of a limit on clients.", float64(usage.Size), labels)
		s.send(prometheus.GaugeValue, "dht_limit_used", "How much of a limit is in use.", float64(usage.Used), labels)
		s.send(prometheus.CounterValue, "dht_limit_rejected_total", "Requests that a limit has rejected, or connections that it has closed.",
			float64(usage.Rejected), labels)
	}
}

func (c collector) collectCluster(s metricSink) {
	mbr := c.n.membership()
	view := mbr.Quorum.View()
	m := view.Map
	if m == nil {
		return
	}

	states := map[status.NodeState]int{status.NodeUp: 0, status.NodeJoining: 0, status.NodeLeaving: 0, status.NodeDown: 0}
	var own status.NodeStatus
	for _, node := range diagnosis.Nodes(view, mbr.Raft.Status()) {
		states[node.State]++
		if node.ID == mbr.Record.Node {
			own = node
		}
	}
	for state, count := range states {
		s.send(prometheus.GaugeValue, "dht_nodes", "Nodes of the cluster by state, as this node sees them.", float64(count),
			prometheus.Labels{"state": string(state)})
	}

	underReplicated := 0
	for _, count := range member.CountUnderReplicated(view) {
		underReplicated += count
	}
	s.gauge("dht_partitions_lacking_copies", "Under-replicated partitions.", float64(underReplicated))
	s.gauge("dht_partitions_unserved", "Partitions that are unavailable because nodes are down.",
		float64(mbr.Quorum.CountUnserved(m)))
	s.gauge("dht_partitions_unwritable", "Partitions that can be read, but have too few in-sync replicas for writes.",
		float64(member.CountUnwritable(view)))

	s.gauge("dht_copies_to_make", "Replicas that the cluster still has to create or move.", float64(member.CountMissingReplicas(view)))
	toGet := member.CountRows(m, func(row *partition.Row) bool {
		return slices.Contains(row.Target, own.ID) && !slices.Contains(row.InSync, own.ID)
	})
	s.gauge("dht_copies_to_get", "Replicas that this node still has to receive.", float64(toGet))
	s.gauge("dht_primaries", "Partitions for which this node is primary.", float64(own.Primaries))
	s.gauge("dht_copies", "In-sync replicas on this node, primaries included.", float64(own.ReplicaCount))
	s.gauge("dht_partitions_without_room", "Partitions for which a replica waits, because no node has room.", float64(member.CountRows(m, m.LacksRoom)))

	if own.Leader { // these metrics need a call to every node, so only one node reports them
		reports := c.n.fetchReports(c.n.ctx, mbr, view)
		c.collectShortfalls(s, view, capacity.Spaces(reports))
		for _, compared := range diagnosis.CompareSettings(m.Peers, reports) {
			s.flag("dht_setting_differs", "1 if a setting or credential differs between nodes. Only the Raft leader reports it.",
				compared.Differs(), prometheus.Labels{"setting": string(compared.Setting)})
		}
	}
}

func (c collector) collectDivergence(s metricSink) {
	found := c.n.membership().Raft.Divergence()
	s.flag("dht_maps_diverged", "1 if this node or another one is fenced, or their partition maps conflict.", found.Fenced || len(found.Peers) > 0, nil)
	s.counter("dht_map_comparisons_total", "Comparisons of this node's partition map with another node's.", found.Comparisons)
}

// collectShortfalls reports the space that would be lacking after the loss of a node or zone.
func (c collector) collectShortfalls(s metricSink, view health.View, spaces map[partition.NodeID]partition.Space) {
	worst := map[string]int64{"node": 0, "zone": 0}
	for _, short := range diagnosis.Shortfalls(view, spaces) {
		lost := "node"
		if short.Zone != "" {
			lost = "zone"
		}
		worst[lost] = max(worst[lost], short.Bytes)
	}

	for lost, bytes := range worst {
		s.send(prometheus.GaugeValue, "dht_repair_shortfall_bytes",
			"Bytes that the others would lack to rebuild the replicas of a lost node or zone, at worst. Only the Raft leader reports it.",
			float64(bytes), prometheus.Labels{"lost": lost})
	}
}

func (c collector) collectReplicas(s metricSink) {
	var keys, backlog int64
	if r := c.n.capacity.Report(c.n.membership()); r != nil {
		keys = r.Keys
		if r.Backlog != nil {
			backlog = r.Backlog.Bytes
		}
	}
	s.gauge("dht_keys", "Estimated keys in the partitions for which this node is primary. The sum is the cluster's.", float64(keys))
	s.gauge("dht_transfer_backlog_bytes", "Estimated bytes that this node still has to send to new or lagging replicas.", float64(backlog))
}

func (c collector) collectBackup(s metricSink) {
	raft := c.n.membership().Raft
	backup := diagnosis.Backup(raft.LastBackup(), raft.BackupSchedules())
	s.flag("dht_backup_overdue", "1 if the cluster has had a restore point, and the next one is overdue.", backup != nil && backup.Overdue, nil)
	if backup != nil {
		s.gauge("dht_backup_age_seconds", "Age of the last whole restore point. Absent if the cluster has had none.", backup.AgeSeconds)
	}
}

func (c collector) collectSlowness(s metricSink) {
	mbr := c.n.membership()
	slowness := mbr.Sickness()
	for _, reason := range []health.Reason{health.SlowDisk, health.SlowNetwork, health.Pauses, health.BadLink, health.ClockStall} {
		why := reason.SlowComponent()
		s.flag("dht_slow", "1 if this node is slow because of its disk, its network, pauses, a bad link or a jumping clock.",
			slowness.Own.SlowComponent() == why, prometheus.Labels{"why": why})
	}
}

func (c collector) collectHost(s metricSink) {
	var replicas host.Status
	mbr := c.n.membership()
	if h := mbr.Host(); h != nil {
		replicas = h.Status()
	}

	s.histogram("dht_fsync_seconds", "Time to store one batch of writes, with its fsync if there is a data directory.", replicas.Fsyncs, nil)
	for peer, acks := range replicas.Acks {
		s.histogram("dht_peer_ack_seconds", "Time from sending writes to a follower until it has acknowledged them.", acks, prometheus.Labels{"peer": peer})
	}

	s.gauge("dht_longest_stall_seconds", "Longest stall of the process: it was paused, or too busy.",
		float64(replicas.Totals.LongestStall)/1000)
	s.gauge("dht_longest_batch_seconds", "Longest time that the store took to commit one batch of writes.",
		replicas.LongestBatch.Seconds())
	for _, state := range []storage.IndexState{storage.IndexReady, storage.IndexBuilding, storage.IndexNoRoom, storage.IndexWaiting} {
		s.flag("dht_key_index", "1 for the state of this node's key index. Listings are slow unless it is ready.",
			replicas.Index == state, prometheus.Labels{"state": string(state)})
	}

	s.counter("dht_copies_found_damaged_total", "Replicas and files on this node that were found corrupt.",
		int64(replicas.CorruptTotal+replicas.Corruption.Files))
	s.flag("dht_damage_irreparable", "1 while this node has a corrupt file or replica that it cannot repair.",
		replicas.Corruption.Err != nil || replicas.Irreparable > 0, nil)
	s.gauge("dht_scrub_last_success_timestamp_seconds", "When this node last finished checking all its files for corruption; 0 if it never has.",
		unixSeconds(replicas.ScrubbedAt))

	s.gauge("dht_differing_keys", "Keys in which replicas are known to differ, in the partitions for which this node is primary.",
		float64(replicas.Comparison.Keys))
	s.gauge("dht_compare_oldest_timestamp_seconds", "The oldest comparison of the partitions for which this node is primary; 0 until each has had one.",
		unixSeconds(replicas.Comparison.Oldest))
	s.counter("dht_compared_pages_total", "Pages of keys that this node has compared with its followers.", replicas.Comparison.Pages)

	s.gauge("dht_expiry_lag_seconds", "How long after their expiry this node deletes keys or stored results, at worst.", replicas.ExpiryLag.Seconds())

	s.counter("dht_entries_sent_total", "Log entries sent to followers.", replicas.Totals.EntriesSent)
	s.counter("dht_primaries_taken_over_total", "Failovers: partitions taken over from an unreachable primary.", replicas.Totals.TakenOver)
	s.counter("dht_transfer_keys_total", "Keys sent to new or lagging replicas in transfers.", replicas.Totals.TransferKeys)
	s.counter("dht_transfer_bytes_total", "Bytes of the keys and values sent in transfers.", replicas.Totals.TransferBytes)
	s.gauge("dht_transaction_locks", "Keys that transactions have locked, at the partitions for which this node is primary.", float64(replicas.Intents))
	s.counter("dht_transaction_retries_total", "Failed steps of transactions and idempotent writes that this node has retried.",
		replicas.Totals.TransactionRetries)
	s.counter("dht_transaction_hot_keys_total", "Attempts of transactions that this node has let a contended key decide, instead of the lowest.",
		replicas.Totals.MovedAnchors)
	s.counter("dht_transactions_settled_total", "Transactions that this node has finished because their coordinator did not.",
		replicas.Totals.TransactionsFinished)
}

// unixSeconds returns the value of a gauge for a time; 0 for nil.
func unixSeconds(t *time.Time) float64 {
	if t == nil {
		return 0
	}
	return float64(t.Unix())
}

// collectSecurity reports invalid files and the expiry of certificates.
func (c collector) collectSecurity(s metricSink) {
	sec := &c.n.security
	invalid := sec.InvalidFiles()
	kinds := []string{"tokens", "secret"}
	if sec.Certificate != nil {
		kinds = append(kinds, "certificate")
	}

	for _, kind := range kinds {
		s.flag("dht_file_unusable", "1 if a reloaded file (tokens, secret or certificate) is invalid, in whole or in part. The log says why.",
			slices.ContainsFunc(invalid, func(f status.InvalidFile) bool { return f.Kind == kind }), prometheus.Labels{"file": kind})
	}
	for _, f := range invalid {
		s.send(prometheus.GaugeValue, "dht_file_fault_line", "Number of the invalid line in a reloaded file; 0 for the whole file. Absent if the file is valid.",
			float64(f.Line), prometheus.Labels{"file": f.Kind, "path": f.Path})
	}

	for of, expiry := range sec.Expiries() {
		s.send(prometheus.GaugeValue, "dht_certificate_days_left", "Days until a certificate of this node, or a CA, expires.",
			time.Until(expiry).Hours()/24, prometheus.Labels{"for": of})
	}
}
