package node

import (
	"cmp"
	"context"
	"slices"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/kv"
)

// Status is the body of /dht/status. The responding node builds it from the map and from the reports of all nodes.
type Status struct {
	Cluster     partition.ClusterID `json:"cluster"`
	Name        string              `json:"name,omitempty"` // of the cluster
	AnsweredBy  string              `json:"answered_by"`    // the node whose view this is
	Version     partition.Version   `json:"version"`
	Level       partition.Level     `json:"level"`
	Health      Health              `json:"health"`
	Summary     string              `json:"summary"`         // what that means for users of keys
	Reasons     []string            `json:"reasons"`         // why it is not healthy, and what to do; the worst comes first
	Notes       []string            `json:"notes,omitempty"` // risks that are not failures; see evaluateZones
	Settled     bool                `json:"settled"`         // all replicas are in sync, and on their targets
	Partitions  int                 `json:"partitions"`
	Replicas    int                 `json:"replicas"`                // the replication factor
	Unserved    int                 `json:"unserved"`                // partitions that wait for nodes which are down
	Lacking     map[int]int         `json:"lacking"`                 // number of partitions by number of missing replicas
	NoRoom      int                 `json:"no_room,omitempty"`       // partitions for which a replica waits for space
	NoRoomBytes int64               `json:"no_room_bytes,omitempty"` // that the nodes lack for all replicas, estimated
	Shortfalls  []Shortfall         `json:"shortfalls,omitempty"`    // nodes and zones whose loss would not fit
	Keys        *int64              `json:"keys,omitempty"`          // of the cluster, estimated
	Replicating *Replicating        `json:"copying,omitempty"`
	Usage       kv.Usage            `json:"usage"`            // of all nodes
	Events      []fsm.Event         `json:"events,omitempty"` // of membership, the newest last
	Nodes       []NodeStatus        `json:"nodes"`            // by name
	Latencies   []float64           `json:"latencies"`        // the bounds of kv.Load.Buckets, in seconds

	locks stuckLocks // of all nodes
}

// NodeStatus combines what the map has on one node with the node's own report.
type NodeStatus struct {
	Name         string           `json:"name"`
	ID           partition.NodeID `json:"id"`
	Address      string           `json:"address"`
	Zone         string           `json:"zone,omitempty"`
	State        NodeState        `json:"state"`
	Since        *time.Time       `json:"since,omitempty"` // when it went down, if a node was there to see it
	Answers      bool             `json:"answers"`
	Leader       bool             `json:"leader"` // of Raft
	Voter        bool             `json:"voter"`
	Level        partition.Level  `json:"level"` // of its release
	Primaries    int              `json:"primaries"`
	ReplicaCount int              `json:"copies"` // in sync, primaries included
	Target       int              `json:"target"` // replicas that it should have
	Weight       int              `json:"weight"`
	Limit        *int             `json:"limit,omitempty"` // its replica limit; absent: it has not reached its repair reserve
	// Only is for a node that is down. It counts the partitions whose data no other node has. They wait for
	// this node, or for dht forget.
	Only        int    `json:"only,omitempty"`
	*NodeReport        // nil if the node does not respond
	slow        string // NodeReport.Slow or, failing that, as the responding node sees it
}

// NodeState is what a node does, in one word.
type NodeState string

const (
	NodeUp      NodeState = "up"
	NodeJoining NodeState = "joining"
	NodeLeaving NodeState = "leaving"
	NodeDown    NodeState = "down"
	NodeAlone   NodeState = "alone" // in no cluster: starting, in discovery, or removed
)

// Status returns the *Status for /dht/status. It takes up to joinrpc.InfoTimeout if a node hangs.
func (n *Node) Status(ctx context.Context, mayRead func(key string) bool) any {
	s := n.clusterStatus(ctx, mayRead)
	for i := range s.Nodes {
		if r := s.Nodes[i].NodeReport; r != nil && r.Usage != nil {
			s.Usage.Add(r.Usage)
			r.Usage = nil
		}
	}
	s.Usage.KeepKeys(mayRead)
	return s
}

// clusterStatus collects the reports of all nodes, and evaluates the cluster's health.
func (n *Node) clusterStatus(ctx context.Context, mayRead func(key string) bool) *Status {
	mbr, own := n.membership(), n.report()
	s := &Status{Cluster: mbr.Record.Cluster, AnsweredBy: n.cfg.Name, Health: Failing, Reasons: []string{}, Lacking: map[int]int{},
		Latencies: kv.LatencyBuckets}
	view := mbr.Quorum.View()
	m := view.Map
	if m == nil || mbr.HasEnded() || !m.HasPeer(mbr.Record.Node) {
		s.Summary, s.Reasons = noKeysSummary+" through "+n.cfg.Name, append(s.Reasons, n.cfg.Name+": "+own.NotReady)
		s.Nodes = []NodeStatus{{Name: n.cfg.Name, ID: mbr.Record.Node, Address: n.port.address, State: NodeAlone, Weight: n.cfg.Weight, Answers: true, NodeReport: own}}
		s.takeStuckLocks(mayRead)
		return s
	}
	s.Name, s.Version, s.Level = m.Settings.Name, m.Version, m.Level
	s.Partitions, s.Replicas = m.Settings.Partitions, m.Settings.Replicas
	s.Unserved, s.Lacking, s.NoRoom = mbr.Quorum.CountUnserved(m), member.CountUnderReplicated(view), countWaitingForSpace(m)
	s.Settled = m.Settled() && len(s.Lacking) == 0
	s.Nodes, s.Events = nodeStatuses(view, mbr.Raft.Status()), mbr.Raft.History()
	reports, down := fetchReports(ctx, mbr, view)
	reports[mbr.Record.Node] = own
	spaces := spacesOf(reports)
	s.Replicating, s.Shortfalls = replicatingOf(view, reports), shortfallsOf(view, spaces)
	for i := range s.Nodes {
		node := &s.Nodes[i]
		node.NodeReport, node.Answers = reports[node.ID], reports[node.ID] != nil
		node.slow = own.seenSlow[node.ID].SlowComponent()
		if node.Answers && node.Slow != "" {
			node.slow = node.Slow
		}
		if d, known := down[node.ID]; known && node.State == NodeDown {
			since := time.Now().Add(-d).Round(time.Second)
			node.Since = &since
		}
	}
	s.Keys, s.NoRoomBytes = estimateKeys(s.Nodes, s.Partitions), s.missingBytes(view, spaces)
	s.takeStuckLocks(mayRead)
	s.evaluate(m, mbr.Quorum.Problem(), mbr.Quorum.Err() != nil, n.cfg.ReplaceAfter)
	s.noteMerges()
	if n.departed.appliesTo(mbr.Record.Cluster) {
		s.Summary = "only the keys that " + n.cfg.Name + " has kept can be read and written"
	}
	return s
}

// noteMerges notes the nodes whose automatic merge has had conflicts.
func (s *Status) noteMerges() {
	for _, node := range s.Nodes {
		if node.Answers && node.Merge != nil {
			s.Notes = append(s.Notes, node.Merge.note(node.Name))
		}
	}
}

// nodeStatuses lists all peers by name, as the map and Raft have them.
func nodeStatuses(v health.View, raft fsm.Status) []NodeStatus {
	m := v.Map
	nodes := make(map[partition.NodeID]*NodeStatus)
	list := make([]NodeStatus, len(m.Peers))
	for i, p := range m.Peers {
		list[i] = NodeStatus{Name: p.Name, ID: p.ID, Address: p.Address, Zone: p.Zone, State: NodeUp, Level: p.Level, Weight: p.Shares(),
			Voter: slices.Contains(raft.Voters, p.ID), Leader: raft.Leader != nil && *raft.Leader == p.ID}
		node := &list[i]
		if p.Limited {
			node.Limit = &p.Limit
		}
		switch {
		case v.IsUnavailable(p.ID):
			node.State, node.Only = NodeDown, len(renderMap(v).OnlyCopyOn(p.ID))
		case p.State == partition.Leaving:
			node.State = NodeLeaving
		case p.Importing:
			node.State = NodeJoining
		}
		nodes[p.ID] = node
	}
	var removed NodeStatus // collects the counts of nodes that are no longer peers
	for i := range m.Table {
		row := &m.Table[i]
		cmp.Or(nodes[row.Primary], &removed).Primaries++
		for _, id := range row.InSync {
			cmp.Or(nodes[id], &removed).ReplicaCount++
		}
		for _, id := range row.Target {
			cmp.Or(nodes[id], &removed).Target++
		}
	}
	slices.SortStableFunc(list, func(a, b NodeStatus) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// estimateKeys adds up the keys of the primaries. Partitions whose primaries do not report count as the mean of
// the others. It returns nil if none does.
func estimateKeys(nodes []NodeStatus, partitions int) *int64 {
	keys, counted := int64(0), 0
	for _, n := range nodes {
		if n.NodeReport != nil && n.Replicas != nil {
			keys, counted = keys+n.Replicas.Keys, counted+n.Primaries
		}
	}
	if counted == 0 {
		return nil
	}
	keys = int64(float64(keys) * (float64(partitions) / float64(counted)))
	return &keys
}
