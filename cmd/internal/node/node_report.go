package node

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"pipelinedht/cmd/internal/build"
	"pipelinedht/cmd/internal/importer"
	"pipelinedht/cmd/internal/limits"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/host"
	"pipelinedht/partition/kv"
)

// NodeReport is what a node reports about itself for the cluster status.
type NodeReport struct {
	At          time.Time             `json:"at"` // by its own clock
	Started     time.Time             `json:"started"`
	Version     string                `json:"version,omitempty"`     // of its release; absent in older ones
	Serving     bool                  `json:"serving"`               // it serves at least some keys
	NotReady    string                `json:"not_ready,omitempty"`   // why /readyz returns 503
	CatchingUp  bool                  `json:"catching_up,omitempty"` // it is not ready only because its replicas are catching up
	Import      *importer.Counts      `json:"import,omitempty"`      // of what it brought to the cluster
	Merge       *MergeReport          `json:"merge,omitempty"`       // the conflicts of its last join by discovery
	Damaged     int                   `json:"damaged"`               // replicas that are damaged or incomplete, and not being rebuilt yet
	Slow        string                `json:"slow,omitempty"`        // the cause of a gray failure: disk, network or clock
	Storage     string                `json:"storage,omitempty"`     // onDisk or inMemory; absent in older releases
	Stored      uint64                `json:"stored"`                // bytes that the data take there
	Disk        *limits.Space         `json:"disk,omitempty"`        // in memory: the space for records, if the process has a limit
	Replicas    *ReplicaReport        `json:"replicas,omitempty"`    // absent in older releases
	Memory      limits.Use            `json:"memory"`
	Unusable    []invalidFile         `json:"unusable,omitempty"` // files of secrets, tokens and certificates, or lines of them
	Requests    map[string]*kv.Load   `json:"requests"`
	Connections int                   `json:"connections"`     // of clients
	Usage       *kv.Usage             `json:"usage,omitempty"` // only between nodes; clients get the sum
	Transfers   []host.TransferStatus `json:"transfers"`       // running transfers to other nodes

	// StuckLocks is sent only between nodes, because it names a key. Clients get a reason in the status.
	StuckLocks *stuckLocks `json:"stuck_locks,omitempty"`

	seenSlow map[partition.NodeID]health.Reason // host.Host.DegradedNodes
}

// isFull reports whether the node refuses new values. r may be nil.
func (r *NodeReport) isFull() bool { return r != nil && r.Disk != nil && r.Disk.ReadOnly }

// Kinds of NodeReport.Storage.
const (
	onDisk   = "disk"
	inMemory = "memory"
)

// fetchReports gets the reports of all other peers that are not down. down has the downtime of the rest: the longest
// that any node has observed.
func fetchReports(ctx context.Context, mbr *member.Member, v health.View) (
	reports map[partition.NodeID]*NodeReport, down map[partition.NodeID]time.Duration) {
	others := slices.DeleteFunc(mbr.Peers.Locate(v.Map.Peers), func(p partition.Peer) bool {
		return p.ID == mbr.Record.Node || v.IsUnavailable(p.ID)
	})
	reports, down = make(map[partition.NodeID]*NodeReport), mbr.DownFor()
	for _, info := range mbr.JoinRPC.Reports(ctx, v.Map, others) {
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

func (n *Node) report() *NodeReport {
	r := &NodeReport{
		At: time.Now(), Started: n.started, Version: build.Current().Version, Serving: true,
		Storage: onDisk, Stored: n.disk.Stored(), Disk: n.disk.Space(), Memory: n.memory.Use(), Requests: n.server.Load(),
		Unusable: n.security.invalidFiles(), Replicas: n.space.report(n.membership()), Merge: n.lastMerge.Load(),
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
		replicas := h.Status()
		r.Damaged, r.Transfers, r.seenSlow = replicas.Damaged, replicas.Transfers, h.DegradedNodes()
		r.Slow = r.seenSlow[n.membership().Record.Node].SlowComponent()
		r.StuckLocks = stuckLocksOf(replicas)
	}
	return r
}

// ReplicaReport is what a node estimates of its replicas.
type ReplicaReport struct {
	Keys int64 `json:"keys"` // in the partitions of which it is primary
	Used int64 `json:"used"` // bytes of its in-sync replicas
	// Capacity is how many bytes its replicas may take before they reach the repair reserve; absent: no limit.
	Capacity      *int64   `json:"capacity,omitempty"`
	RepairReserve int64    `json:"repair_reserve"`
	Backlog       *Backlog `json:"backlog,omitempty"` // absent if it has nothing to send
}

// fetchSpaces gets each node's space for replicas, for partition.Shortfall. It takes up to joinrpc.InfoTimeout if a
// node hangs.
func (n *Node) fetchSpaces(ctx context.Context, mbr *member.Member, v health.View) map[partition.NodeID]partition.Space {
	reports, _ := fetchReports(ctx, mbr, v)
	reports[mbr.Record.Node] = n.report()
	return spacesOf(reports)
}

// spacesOf leaves out nodes of older releases, which report nothing of their replicas.
func spacesOf(reports map[partition.NodeID]*NodeReport) map[partition.NodeID]partition.Space {
	spaces := make(map[partition.NodeID]partition.Space)
	for id, r := range reports {
		switch r := r.Replicas; {
		case r == nil:
		case r.Capacity == nil:
			spaces[id] = partition.Space{Used: r.Used, Capacity: partition.Unlimited}
		default:
			spaces[id] = partition.Space{Used: r.Used, Capacity: *r.Capacity}
		}
	}
	return spaces
}
