package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"pipelinedht/cmd/internal/importer"
	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/limits"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/health"
	"pipelinedht/partition/host"
	"pipelinedht/partition/kv"
)

// Peers returns the names of all peers: this node's own first, the others sorted.
func (n *Node) Peers() []string {
	names := []string{n.cfg.Name}
	m := n.membership().Raft.Map()
	if m == nil {
		return names
	}
	for _, p := range m.Peers {
		if p.Name != n.cfg.Name {
			names = append(names, p.Name)
		}
	}
	slices.Sort(names[1:])
	return slices.Compact(names) // a peer that is gone may have the name of its successor
}

// Ring returns the map of the current cluster as clients are shown it, nil before there is one.
func (n *Node) Ring() *partition.Map { return renderMap(n.membership().Quorum.View()) }

// renderMap returns the map with the view's unhealthy peers shown as down. The cluster has not agreed on that, so the
// result is only for display: nothing may be decided by it.
func renderMap(v health.View) *partition.Map {
	if v.Map == nil || len(v.Unhealthy) == 0 {
		return v.Map
	}
	shown := *v.Map
	shown.Peers = slices.Clone(shown.Peers)
	for i := range shown.Peers {
		switch p := &shown.Peers[i]; {
		case v.Unhealthy[p.ID] == health.OK:
		case p.State == partition.Leaving:
			p.Silent = true
		case p.State == partition.Active:
			p.State = partition.Down
		}
	}
	return &shown
}

// AwaitRing returns Ring as soon as there is one. It waits as long as requests for keys do.
func (n *Node) AwaitRing(ctx context.Context) (*partition.Map, error) {
	if m := n.Ring(); m != nil {
		return m, nil
	}
	ctx, cancel := context.WithTimeout(ctx, keyTimeout)
	defer cancel()
	ctx, cancel = n.whileDeciding(ctx)
	defer cancel()
	m, err := n.membership().Raft.WaitFor(ctx, func(*partition.Map) bool { return true })
	if err != nil {
		return nil, fmt.Errorf("%w: this node has no partition map yet: %w", partition.ErrUnavailable, context.Cause(ctx))
	}
	return m, nil
}

// Raft returns what /dht/raft shows.
func (n *Node) Raft() any { return n.membership().Raft.Status() }

// Serving returns nil if this node answers requests for keys, else why not. While nodes are missing, it may
// answer only for some keys.
func (n *Node) Serving() error {
	if reason := n.whyNotServing(); reason != "" {
		return fmt.Errorf("%w: %s", partition.ErrUnavailable, reason)
	}
	ms := n.membership()
	if m := ms.Raft.Map(); m != nil && ms.Quorum.CountUnserved(m) == len(m.Table) {
		return fmt.Errorf("%w: %s", partition.ErrUnavailable, ms.Quorum.Problem())
	}
	return nil
}

func (n *Node) whyNotServing() string {
	return cmp.Or(n.gate.whyClosed(), n.search.refusal(n.membership()))
}

var (
	errCatchingUp = fmt.Errorf("%w: its replicas are still catching up", partition.ErrUnavailable)
	errLeaving    = fmt.Errorf("%w: this node is leaving its cluster", partition.ErrUnavailable)
	// ErrLeft is why a node that was told to leave its cluster is not ready. It stays so until an operator
	// wants something else.
	ErrLeft = fmt.Errorf("%w: this node has left its cluster: stop it, or have it join again; to use it alone: dht leave --alone",
		partition.ErrUnavailable)
)

// Ready returns nil if this node serves every key, has had all its copies in sync since it started, and is
// not about to stop; else why not. A node that has left its cluster is not ready either. Otherwise a load
// balancer would go on sending it clients of that cluster, whose keys it does not have.
func (n *Node) Ready() error {
	if err := n.Serving(); err != nil {
		return err
	}
	if why := n.search.reason(); why != "" {
		return fmt.Errorf("%w: %s", partition.ErrUnavailable, why)
	}
	if err := n.membership().Quorum.Err(); err != nil {
		return fmt.Errorf("%w: %w", partition.ErrUnavailable, err)
	}
	switch {
	case n.stopping.Load():
		return member.ErrClosed
	case n.savedState().Leave != nil:
		return n.whyLeaving()
	case n.departed.isFrom(n.membership().Record.Cluster):
		return ErrLeft
	}
	if err := n.disk.Err(); err != nil { // a node that is full does not catch up
		return err
	}
	if !n.membership().IsCaughtUp() {
		return errCatchingUp
	}
	return nil
}

// Status is what /dht/status shows of a cluster. The node that answers knows the map, and asks the others how
// they are.
type Status struct {
	Cluster     partition.ClusterID `json:"cluster"`
	Name        string              `json:"name,omitempty"` // of the cluster
	AnsweredBy  string              `json:"answered_by"`    // the node whose view this is
	Version     partition.Version   `json:"version"`
	Level       partition.Level     `json:"level"`
	Health      Health              `json:"health"`
	Summary     string              `json:"summary"`         // what that means for users of keys
	Reasons     []string            `json:"reasons"`         // why it is not healthy, and what to do; the worst comes first
	Notes       []string            `json:"notes,omitempty"` // what to know though nothing is wrong; see judgeZones
	Settled     bool                `json:"settled"`         // all copies are there, and where they should be
	Partitions  int                 `json:"partitions"`
	Replicas    int                 `json:"replicas"`                // copies wanted of each, if there are as many nodes
	Unserved    int                 `json:"unserved"`                // partitions that wait for nodes which are down
	Lacking     map[int]int         `json:"lacking"`                 // how many partitions lack how many copies at nodes that answer
	NoRoom      int                 `json:"no_room,omitempty"`       // partitions for which a replica waits for room
	NoRoomBytes int64               `json:"no_room_bytes,omitempty"` // that the nodes lack for all replicas, estimated
	Shortfalls  []Shortfall         `json:"shortfalls,omitempty"`    // nodes and zones whose loss would not fit
	Keys        *int64              `json:"keys,omitempty"`          // of the cluster, estimated
	Replicating *Replicating        `json:"copying,omitempty"`
	Usage       kv.Usage            `json:"usage"`            // of all nodes
	Events      []fsm.Event         `json:"events,omitempty"` // what has happened to the nodes; the newest one comes last
	Nodes       []NodeStatus        `json:"nodes"`            // by name
	Latencies   []float64           `json:"latencies"`        // in seconds: what kv.Load.Buckets are about
}

// NodeStatus is what the map says of one node, and what the node says of itself.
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
	Target       int              `json:"target"` // copies that it should have
	Weight       int              `json:"weight"`
	Limit        *int             `json:"limit,omitempty"` // replicas that it has room for; absent: it has not reached its repair reserve
	// Only is for a node that is down. It counts the partitions whose data no other node has. They wait for
	// this node, or for dht forget.
	Only        int    `json:"only,omitempty"`
	*NodeReport        // nil if the node does not answer
	slow        string // as in NodeReport; if the node does not say so itself, as the others see it
}

// NodeState is what a node does, in one word.
type NodeState string

const (
	NodeUp      NodeState = "up"
	NodeJoining NodeState = "joining"
	NodeLeaving NodeState = "leaving"
	NodeDown    NodeState = "down"
	NodeAlone   NodeState = "alone" // it has no place in a cluster: it starts, waits for one, or was removed
)

// NodeReport is what a node says of itself.
type NodeReport struct {
	At          time.Time             `json:"at"` // by its own clock
	Started     time.Time             `json:"started"`
	Serving     bool                  `json:"serving"`               // it answers requests for keys, at least for some
	NotReady    string                `json:"not_ready,omitempty"`   // why /readyz answers 503
	CatchingUp  bool                  `json:"catching_up,omitempty"` // only because its copies are on their way
	Import      *importer.Counts      `json:"import,omitempty"`      // of what it brought to the cluster
	Damaged     int                   `json:"damaged"`               // copies that are damaged or incomplete, and not being replaced yet
	Slow        string                `json:"slow,omitempty"`        // why it takes writes badly: disk, network or clock
	Storage     string                `json:"storage,omitempty"`     // onDisk or inMemory; old releases do not say it
	Stored      uint64                `json:"stored"`                // bytes that the data take there
	Disk        *limits.Space         `json:"disk,omitempty"`        // in memory: the space for records, if the process has a limit
	Replicas    *ReplicaReport        `json:"replicas,omitempty"`    // older releases do not say it
	Memory      limits.Use            `json:"memory"`
	Unusable    []fileFault           `json:"unusable,omitempty"` // files of secrets, tokens and certificates, or lines of them
	Requests    map[string]*kv.Load   `json:"requests"`
	Connections int                   `json:"connections"`     // of clients
	Usage       *kv.Usage             `json:"usage,omitempty"` // only on the way to other nodes
	Transfers   []host.TransferStatus `json:"transfers"`       // of copies to other nodes, under way

	seenSlow map[partition.NodeID]health.Reason // host.Host.DegradedNodes
}

// Kinds of NodeReport.Storage.
const (
	onDisk   = "disk"
	inMemory = "memory"
)

// Status returns what /dht/status shows, for httpapi.Cluster. It takes up to joinrpc.InfoTimeout if a node hangs.
func (n *Node) Status(ctx context.Context, mayRead func(key string) bool) any {
	s := n.askAll(ctx)
	for i := range s.Nodes {
		if r := s.Nodes[i].NodeReport; r != nil && r.Usage != nil {
			s.Usage.Add(r.Usage)
			r.Usage = nil
		}
	}
	s.Usage.KeepKeys(mayRead)
	return s
}

// askAll asks all nodes how they are, and judges the cluster.
func (n *Node) askAll(ctx context.Context) *Status {
	ms, own := n.membership(), n.report()
	s := &Status{Cluster: ms.Record.Cluster, AnsweredBy: n.cfg.Name, Health: Failing, Reasons: []string{}, Lacking: map[int]int{},
		Latencies: kv.LatencyBuckets}
	view := ms.Quorum.View()
	m := view.Map
	if m == nil || ms.IsOver() || !m.HasPeer(ms.Record.Node) {
		s.Summary, s.Reasons = noKey+" through "+n.cfg.Name, append(s.Reasons, n.cfg.Name+": "+own.NotReady)
		s.Nodes = []NodeStatus{{Name: n.cfg.Name, ID: ms.Record.Node, Address: n.address, State: NodeAlone, Weight: n.cfg.Weight, Answers: true, NodeReport: own}}
		return s
	}
	s.Name, s.Version, s.Level = m.Settings.Name, m.Version, m.Level
	s.Partitions, s.Replicas = m.Settings.Partitions, m.Settings.Replicas
	s.Unserved, s.Lacking, s.NoRoom = ms.Quorum.CountUnserved(m), member.CountLacking(view), countWithoutRoom(m)
	s.Settled = m.Settled() && len(s.Lacking) == 0
	s.Nodes, s.Events = nodeStatuses(view, ms.Raft.Status()), ms.Raft.History()
	heard, down := askReports(ctx, ms, view)
	heard[ms.Record.Node] = own
	spaces := spacesOf(heard)
	s.Replicating, s.Shortfalls = copyingOf(view, heard), shortfallsOf(view, spaces)
	for i := range s.Nodes {
		node := &s.Nodes[i]
		node.NodeReport, node.Answers = heard[node.ID], heard[node.ID] != nil
		node.slow = own.seenSlow[node.ID].SlowComponent()
		if node.Answers && node.Slow != "" {
			node.slow = node.Slow
		}
		if d, known := down[node.ID]; known && node.State == NodeDown {
			since := time.Now().Add(-d).Round(time.Second)
			node.Since = &since
		}
	}
	s.Keys, s.NoRoomBytes = estimateKeys(s.Nodes, s.Partitions), s.bytesWithoutRoom(view, spaces)
	s.judge(m, ms.Quorum.Problem(), ms.Quorum.Err() != nil, n.cfg.ReplaceAfter)
	if n.departed.isFrom(ms.Record.Cluster) {
		s.Summary = "only the keys that " + n.cfg.Name + " has kept can be read and written"
	}
	return s
}

// askReports asks all peers that are not down how they are. down says for how long the others have been down,
// as far as any node has seen it.
func askReports(ctx context.Context, ms *member.Member, v health.View) (
	reports map[partition.NodeID]*NodeReport, down map[partition.NodeID]time.Duration) {
	others := slices.DeleteFunc(ms.Peers.Locate(v.Map.Peers), func(p partition.Peer) bool {
		return p.ID == ms.Record.Node || v.IsUnavailable(p.ID)
	})
	reports, down = make(map[partition.NodeID]*NodeReport), ms.DownFor()
	for _, info := range ms.JoinRPC.Reports(ctx, v.Map, others) {
		r := new(NodeReport)
		if json.Unmarshal(info.Report, r) == nil {
			reports[info.Node] = r
		}
		for id, d := range info.DownFor {
			down[id] = max(down[id], d)
		}
	}
	return reports, down
}

// storesDeleted reports whether this node, which is full, has copies that others have taken over, and clearly
// more data than any other node. The others send nothing to a full node. So it does not hear of deletes
// either, and would stay full for ever.
func storesDeleted(ctx context.Context, ms *member.Member, stored uint64) bool {
	m := ms.Raft.Map()
	if m == nil || !slices.ContainsFunc(m.Table, func(row partition.Row) bool {
		return slices.Contains(row.Target, ms.Record.Node) && !slices.Contains(row.InSync, ms.Record.Node)
	}) {
		return false
	}
	most := uint64(0)
	reports, _ := askReports(ctx, ms, health.View{Map: m})
	for _, r := range reports {
		most = max(most, r.Stored)
	}
	return most > 0 && stored > most+most/8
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
	var removed NodeStatus // stands for those that are no peers any more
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

// report returns what the node says of itself.
func (n *Node) report() *NodeReport {
	r := &NodeReport{
		At: time.Now(), Started: n.started, Serving: true,
		Storage: onDisk, Stored: n.disk.Stored(), Disk: n.disk.Space(), Memory: n.memory.Use(), Requests: n.server.Load(),
		Unusable: n.doors.faults(), Replicas: n.reportReplicas(),
	}
	usage, connections := n.server.Usage()
	r.Usage, r.Connections = &usage, connections
	if n.cfg.DataDir == "" {
		r.Storage = inMemory
	}
	if err := n.Ready(); err != nil {
		r.Serving = n.Serving() == nil
		r.NotReady = reasonOf(err)
		r.CatchingUp = errors.Is(err, errCatchingUp)
	}
	if im := n.imports.Load(); im != nil {
		counts := im.Progress()
		r.Import = &counts
	}
	if h := n.membership().Host(); h != nil {
		copies := h.Status()
		r.Damaged, r.Transfers, r.seenSlow = copies.Damaged, copies.Transfers, h.DegradedNodes()
		r.Slow = r.seenSlow[n.membership().Record.Node].SlowComponent()
	}
	return r
}

// reportTo answers another node that asks how this one is.
func (n *Node) reportTo(ms *member.Member) joinrpc.Response {
	r := n.report()
	text, err := json.Marshal(r)
	if err != nil {
		panic(fmt.Sprintf("report %+v has no JSON form: %v", r, err))
	}
	return joinrpc.Response{Result: joinrpc.Done, Info: &joinrpc.Info{
		Node: ms.Record.Node, Report: text, Ready: r.NotReady == "" && r.Damaged == 0, DownFor: ms.DownFor(),
	}}
}

// reasonOf returns what an error says besides its kind.
func reasonOf(err error) string {
	text := strings.TrimPrefix(err.Error(), partition.ErrUnavailable.Error()+": ")
	return strings.TrimPrefix(text, admin.ErrConflict.Error()+": ")
}
