// Package status defines the response types of /dht/status and /dht/recover. It must not import the node, because the
// command-line client also builds for platforms that the node does not support.
package status

import (
	"time"

	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// Status is the body of /dht/status. The responding node builds it from the map and from the reports of all nodes.
type Status struct {
	Cluster     partition.ClusterID   `json:"cluster"`
	Name        string                `json:"name,omitempty"` // the cluster's name
	AnsweredBy  string                `json:"answered_by"`    // the node whose view this is
	Version     partition.RingVersion `json:"version"`
	Level       partition.Level       `json:"level"`
	Health      Health                `json:"health"`
	Summary     string                `json:"summary"`         // which keys can be read and written
	Reasons     []string              `json:"reasons"`         // why the cluster is not healthy, with advice; worst first
	Notes       []string              `json:"notes,omitempty"` // risks that are not failures
	SlowNodes   []SlowNode            `json:"sick,omitempty"`
	Differences []Difference          `json:"differences,omitempty"` // in-sync replicas whose data differs; does not affect Health
	Diverged    []DivergedNode        `json:"diverged,omitempty"`
	Settled     bool                  `json:"settled"` // all replicas are in sync, and on their targets
	Partitions  int                   `json:"partitions"`
	Replicas    int                   `json:"replicas"`                // the replication factor
	Unserved    int                   `json:"unserved"`                // partitions that wait for nodes which are down
	Lacking     map[int]int           `json:"lacking"`                 // number of partitions by number of missing replicas
	NoRoom      int                   `json:"no_room,omitempty"`       // partitions for which a replica waits for space
	NoRoomBytes int64                 `json:"no_room_bytes,omitempty"` // estimated additional bytes needed for all replicas
	Shortfalls  []Shortfall           `json:"shortfalls,omitempty"`    // nodes and zones whose replicas would not fit elsewhere
	Keys        *int64                `json:"keys,omitempty"`          // estimated number of keys in the cluster
	Replicating *Replicating          `json:"copying,omitempty"`
	Backup      *Backup               `json:"backup,omitempty"` // absent if the cluster expects none
	Usage       kv.Usage              `json:"usage"`            // summed over all nodes
	Events      []Event               `json:"events,omitempty"` // membership events, oldest first
	Nodes       []NodeStatus          `json:"nodes"`            // sorted by name
	Latencies   []float64             `json:"latencies"`        // the bucket bounds of the latency histograms, in seconds

	// Steps are the steps that Reasons advise, in the same order.
	Steps []remedy.Step `json:"-"`

	// DifferingSettings lists the settings in which responding nodes differ. It does not affect Health.
	DifferingSettings []SettingGroups `json:"differing_settings,omitempty"`

	// ReplaceAfter is the downtime, in seconds, after which a node's replicas are rebuilt. It is the cluster's setting,
	// or else the responding node's flag.
	ReplaceAfter float64 `json:"replace_after_seconds,omitempty"`
}

// Health is a cluster's state in one word.
type Health string

const (
	Healthy  Health = "healthy"
	Degraded Health = "degraded" // all keys are served, but something is missing
	Failing  Health = "failing"  // some requests cannot be served, or the partition maps conflict
)

// SlowNode describes a slow node, or a bad link between two nodes.
type SlowNode struct {
	Node     string `json:"node"`
	Peer     string `json:"peer,omitempty"` // the other end of a link
	Cause    string `json:"cause"`          // disk, network, pauses, link or clock
	Bypassed bool   `json:"bypassed"`       // writes do not wait for the node's replicas
}

// Difference names a node whose replicas differ from other in-sync replicas, and are not in the majority. A
// host.Difference converts to it.
type Difference struct {
	Node string   `json:"node"`
	From []string `json:"from"` // the nodes whose records differ from Node's
	Keys int      `json:"keys"` // differing keys found so far
}

// DivergedNode names a node that is fenced, or whose partition map conflicts with another node's.
type DivergedNode struct {
	Node   string `json:"node"`
	Fenced bool   `json:"fenced"`
}

// Shortfall says that the replicas of a node or of a zone could not be rebuilt on the other nodes.
type Shortfall struct {
	Node  string `json:"node,omitempty"`
	Zone  string `json:"zone,omitempty"`
	Bytes int64  `json:"bytes"` // additional space that the other nodes would need
}

// Replicating is the work that remains until all replicas are on their targets.
type Replicating struct {
	Replicas    int     `json:"copies"`                 // replicas still to be built
	BytesLeft   int64   `json:"bytes_left,omitempty"`   // estimated; a lagging replica counts at its full size
	SecondsLeft float64 `json:"seconds_left,omitempty"` // estimated; absent if that is not possible
	Stalled     bool    `json:"stalled,omitempty"`      // some primary's transfers have made no recent progress
}

// Backup describes the last restore point. It does not affect Health, so that a stopped backup cannot block a rollout.
type Backup struct {
	At         time.Time `json:"at"`
	AgeSeconds float64   `json:"age_seconds"`
	Overdue    bool      `json:"overdue"`
	Summary    string    `json:"summary"` // a readable description, with advice if overdue

	Repositories []Repository `json:"repositories,omitempty"` // scheduled repositories; Overdue is set if any is overdue
}

// Repository is the last restore point of one scheduled backup.
type Repository struct {
	Name         string    `json:"name"`
	At           time.Time `json:"at"`
	EverySeconds float64   `json:"every_seconds"`
	Overdue      bool      `json:"overdue"`
}

// Event is something that has happened to a peer. An fsm.Event converts to it.
type Event struct {
	Version partition.RingVersion `json:"version"`
	At      time.Time             `json:"at"`
	ID      partition.NodeID      `json:"id"`
	Name    string                `json:"name"`
	Address string                `json:"address"`
	What    string                `json:"what"`
	By      string                `json:"by,omitempty"`
}

// NodeStatus combines what the map has on one node with the node's own report.
type NodeStatus struct {
	Name         string           `json:"name"`
	ID           partition.NodeID `json:"id"`
	Address      string           `json:"address"`
	Zone         string           `json:"zone,omitempty"`
	State        NodeState        `json:"state"`
	Since        *time.Time       `json:"since,omitempty"` // when the node went down, if any running node observed it
	Responsive   bool             `json:"answers"`
	Leader       bool             `json:"leader"` // the node is the Raft leader
	Voter        bool             `json:"voter"`
	Level        partition.Level  `json:"level"` // the feature level of the node's release
	Primaries    int              `json:"primaries"`
	ReplicaCount int              `json:"copies"` // in-sync replicas, including primaries
	Target       int              `json:"target"` // the number of replicas that the node should have
	Weight       int              `json:"weight"`
	Limit        *int             `json:"limit,omitempty"` // how many replicas fit on the node; absent until space runs low
	// Only is set for a node that is down. It counts the partitions whose sole in-sync replica is on that node. They
	// are unavailable until the node returns, or until dht forget --lose-data.
	Only        int `json:"only,omitempty"`
	*NodeReport     // nil if the node does not respond
}

type NodeState string

const (
	NodeUp      NodeState = "up"
	NodeJoining NodeState = "joining"
	NodeLeaving NodeState = "leaving"
	NodeDown    NodeState = "down"
	NodeAlone   NodeState = "alone" // in no cluster: starting, in discovery, removed or fenced
)
