// Package status has the types of /dht/status and /dht/recover, which nodes write and the command line reads. It must
// build without the node, because the command line also runs where a node does not.
package status

import (
	"time"

	"pipelinedht/partition"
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
	Notes       []string            `json:"notes,omitempty"` // risks that are not failures
	Sick        []Sickness          `json:"sick,omitempty"`
	Differences []Difference        `json:"differences,omitempty"` // between in-sync replicas; they have no part in Health
	Diverged    []DivergedNode      `json:"diverged,omitempty"`
	Settled     bool                `json:"settled"` // all replicas are in sync, and on their targets
	Partitions  int                 `json:"partitions"`
	Replicas    int                 `json:"replicas"`                // the replication factor
	Unserved    int                 `json:"unserved"`                // partitions that wait for nodes which are down
	Lacking     map[int]int         `json:"lacking"`                 // number of partitions by number of missing replicas
	NoRoom      int                 `json:"no_room,omitempty"`       // partitions for which a replica waits for space
	NoRoomBytes int64               `json:"no_room_bytes,omitempty"` // that the nodes lack for all replicas, estimated
	Shortfalls  []Shortfall         `json:"shortfalls,omitempty"`    // nodes and zones whose loss would not fit
	Keys        *int64              `json:"keys,omitempty"`          // of the cluster, estimated
	Replicating *Replicating        `json:"copying,omitempty"`
	Backup      *Backup             `json:"backup,omitempty"` // absent if the cluster expects none
	Usage       kv.Usage            `json:"usage"`            // of all nodes
	Events      []Event             `json:"events,omitempty"` // of membership, the newest last
	Nodes       []NodeStatus        `json:"nodes"`            // by name
	Latencies   []float64           `json:"latencies"`        // the bounds of kv.Load.Buckets, in seconds

	// ReplaceAfter is the cluster's setting, or else the flag of the node that responds.
	ReplaceAfter float64 `json:"replace_after_seconds,omitempty"`
}

// Health is a cluster's state in one word.
type Health string

const (
	Healthy  Health = "healthy"
	Degraded Health = "degraded" // all keys are served, but something is missing
	Failing  Health = "failing"  // some requests cannot be served
)

// Sickness names a node that stalls, limps or flaps, or a bad link between two nodes.
type Sickness struct {
	Node     string `json:"node"`
	Peer     string `json:"peer,omitempty"` // the other end of a link
	Cause    string `json:"cause"`          // as NodeReport.Slow
	Bypassed bool   `json:"bypassed"`       // writes go on without replicas of the node
}

// Difference names a node whose replicas are outvoted, or have no majority either. A host.Difference converts to it.
type Difference struct {
	Node string   `json:"node"`
	From []string `json:"from"` // the nodes that have other records
	Keys int      `json:"keys"` // found so far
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
	Bytes int64  `json:"bytes"` // that the others lack
}

// Replicating is the work that remains until all replicas are on their targets.
type Replicating struct {
	Replicas    int     `json:"copies"`                 // still to be made
	BytesLeft   int64   `json:"bytes_left,omitempty"`   // estimated; see Backlog.Bytes
	SecondsLeft float64 `json:"seconds_left,omitempty"` // estimated; absent if that is not possible
	Stalled     bool    `json:"stalled,omitempty"`      // some of it has made no progress for a while
}

// Backup describes the last restore point. It has no part in Health, so that a stopped backup holds up no rollout.
type Backup struct {
	At         time.Time `json:"at"`
	AgeSeconds float64   `json:"age_seconds"`
	Overdue    bool      `json:"overdue"`
	Summary    string    `json:"summary"` // the same for people, with advice

	Repositories []Repository `json:"repositories,omitempty"` // those with a schedule; if one is overdue, so is the whole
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
	Version partition.Version `json:"version"`
	At      time.Time         `json:"at"`
	ID      partition.NodeID  `json:"id"`
	Name    string            `json:"name"`
	Address string            `json:"address"`
	What    string            `json:"what"`
	By      string            `json:"by,omitempty"`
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
	Only        int `json:"only,omitempty"`
	*NodeReport     // nil if the node does not respond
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
