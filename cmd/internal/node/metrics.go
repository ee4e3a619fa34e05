package node

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"pipelinedht/cmd/internal/limits"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/partition/host"
	"pipelinedht/partition/replica"
)

// newRegistry returns a registry with the node's own metrics; httpapi adds its own. deploy/alerts.yml and
// deploy/grafana.json use them.
func newRegistry(n *Node) *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(metrics{n})
	return r
}

// metrics are the figures of a node for Prometheus. Counters begin again at 0 when it changes clusters, as
// they do at a start.
type metrics struct{ n *Node }

// Describe implements prometheus.Collector. It says nothing, because there are certificates only where there
// is TLS.
func (metrics) Describe(chan<- *prometheus.Desc) {}

type sender chan<- prometheus.Metric

func (s sender) send(kind prometheus.ValueType, name, help string, value float64, labels prometheus.Labels) {
	s <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, labels), kind, value)
}

func (s sender) gauge(name, help string, value float64) {
	s.send(prometheus.GaugeValue, name, help, value, nil)
}
func (s sender) count(name, help string, value int64) {
	s.send(prometheus.CounterValue, name, help, float64(value), nil)
}

func (s sender) flag(name, help string, value bool, labels prometheus.Labels) {
	number := 0.0
	if value {
		number = 1
	}
	s.send(prometheus.GaugeValue, name, help, number, labels)
}

func (c metrics) Collect(to chan<- prometheus.Metric) {
	n, s := c.n, sender(to)
	s.flag("dht_ready", "1 if /readyz answers 200.", n.Ready() == nil, nil)
	c.collectCluster(s)
	c.collectCopies(s)

	var space limits.Space
	if known := n.disk.Space(); known != nil {
		space = *known
	}
	s.gauge("dht_disk_free_bytes", "Free space where the data directory is. In memory: for records, if the process has a limit, else 0.",
		float64(space.Free))
	s.gauge("dht_disk_reserve_bytes", "Free space below which the node takes no new values.", float64(space.Reserve))
	s.flag("dht_disk_read_only", "1 if the node takes no new values for want of space.", space.ReadOnly, nil)
	s.gauge("dht_stored_bytes", "Bytes that the data take on disk, or in memory without a data directory.", float64(n.disk.Stored()))
	s.gauge("dht_memory_limit_bytes", "Memory that the process may take; 0: there is no limit.", float64(n.memory.Use().Limit))
	n.doors.collect(s)
}

func (c metrics) collectCluster(s sender) {
	ms := c.n.membership()
	m := ms.Majority.Map()
	if m == nil {
		return
	}
	states := map[NodeState]int{NodeUp: 0, NodeJoining: 0, NodeLeaving: 0, NodeDown: 0}
	var own NodeStatus
	for _, node := range nodeStatuses(m, ms.Raft.Status()) {
		states[node.State]++
		if node.ID == ms.Record.Node {
			own = node
		}
	}
	for state, count := range states {
		s.send(prometheus.GaugeValue, "dht_nodes", "Nodes of the cluster, as this node sees them.", float64(count),
			prometheus.Labels{"state": string(state)})
	}
	lacking := 0
	for _, count := range member.CountLacking(m) {
		lacking += count
	}
	s.gauge("dht_partitions_lacking_copies", "Partitions with fewer copies than there should be.", float64(lacking))
	s.gauge("dht_partitions_unserved", "Partitions that wait for nodes which are down.",
		float64(ms.Majority.CountUnserved(m)))
	s.gauge("dht_copies_to_make", "Copies that are still to be made, or to be moved.", float64(member.CountMissing(m)))
	toGet := member.CountRows(m, func(row *partition.Row) bool {
		return slices.Contains(row.Target, own.ID) && !slices.Contains(row.InSync, own.ID)
	})
	s.gauge("dht_copies_to_get", "Copies that this node is still to get from others.", float64(toGet))
	s.gauge("dht_primaries", "Partitions that this node leads.", float64(own.Primaries))
	s.gauge("dht_copies", "Partitions of which this node has a copy.", float64(own.Copies))
}

func (c metrics) collectCopies(s sender) {
	var copies host.Status
	if h := c.n.membership().Host(); h != nil {
		copies = h.Status()
	}
	s.gauge("dht_longest_stall_seconds", "The longest that the process was kept from running, or was too busy.",
		float64(copies.Totals.LongestStall)/1000)
	s.gauge("dht_longest_batch_seconds", "The longest time that the store needed for one batch of writes.",
		copies.LongestBatch.Seconds())
	for _, why := range []replica.Trouble{replica.SlowDisk, replica.BadNetwork, replica.BadClock} {
		s.flag("dht_slow", "1 if this node takes writes badly, because of its disk, network or clock.",
			copies.Slow[c.n.membership().Record.Node] == why, prometheus.Labels{"why": why.String()})
	}
	s.count("dht_copies_found_damaged_total", "Copies on this node that were found damaged.", int64(copies.Damages))
	s.count("dht_entries_sent_total", "Writes sent to other copies.", copies.Totals.EntriesSent)
	s.count("dht_primaries_taken_over_total", "Partitions taken over from a node that was silent.", copies.Totals.TakenOver)
	s.count("dht_transfer_keys_total", "Keys sent to copies that lacked them.", copies.Totals.TransferKeys)
	s.count("dht_transfer_bytes_total", "Bytes of these keys and their values.", copies.Totals.TransferBytes)
}
