// Package status has the parts of a node's responses that the command line shows. Package node writes them, and
// documents each field. The command line does not use the types there, because it also builds where a node does not.
package status

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// Status is the body of /dht/status.
type Status struct {
	Cluster     partition.ClusterID `json:"cluster"`
	Name        string              `json:"name"`
	Health      Health              `json:"health"`
	Summary     string              `json:"summary"`
	Reasons     []string            `json:"reasons"`
	Notes       []string            `json:"notes"`
	Settled     bool                `json:"settled"`
	Partitions  int                 `json:"partitions"`
	Replicas    int                 `json:"replicas"`
	Keys        *int64              `json:"keys"`
	Replicating *Replicating        `json:"copying"`
	Usage       kv.Usage            `json:"usage"`
	Events      []Event             `json:"events"`
	Nodes       []NodeStatus        `json:"nodes"`
	Latencies   []float64           `json:"latencies"`
}

// Health is a cluster's state in one word.
type Health string

const (
	Healthy  Health = "healthy"
	Degraded Health = "degraded"
)

// Replicating is the work that remains until all replicas are on their targets.
type Replicating struct {
	Replicas    int     `json:"copies"`
	BytesLeft   int64   `json:"bytes_left"`
	SecondsLeft float64 `json:"seconds_left"`
	Stalled     bool    `json:"stalled"`
}

// Event is something that has happened to a peer.
type Event struct {
	At   time.Time `json:"at"`
	Name string    `json:"name"`
	What string    `json:"what"`
	By   string    `json:"by"`
}

// NodeStatus combines what the map has on one node with the node's own report.
type NodeStatus struct {
	Name         string           `json:"name"`
	ID           partition.NodeID `json:"id"`
	Address      string           `json:"address"`
	Zone         string           `json:"zone"`
	State        NodeState        `json:"state"`
	Answers      bool             `json:"answers"`
	Primaries    int              `json:"primaries"`
	ReplicaCount int              `json:"copies"`
	Target       int              `json:"target"`
	Weight       int              `json:"weight"`
	*NodeReport                   // nil if the node does not respond
}

// NodeState is what a node does, in one word.
type NodeState string

const (
	NodeUp   NodeState = "up"
	NodeDown NodeState = "down"
)

// NodeReport is what a node reports about itself.
type NodeReport struct {
	At         time.Time           `json:"at"`
	Started    time.Time           `json:"started"`
	Version    string              `json:"version"` // "" in older releases
	NotReady   string              `json:"not_ready"`
	CatchingUp bool                `json:"catching_up"`
	Stored     uint64              `json:"stored"`
	Disk       *Disk               `json:"disk"`
	Memory     Memory              `json:"memory"`
	Requests   map[string]*kv.Load `json:"requests"`
}

// Disk is a node's space for data, in bytes.
type Disk struct {
	Free  uint64 `json:"free"`
	Total uint64 `json:"total"`
}

// Memory is the resident memory of a node's process and its limit, in bytes.
type Memory struct {
	Used  uint64 `json:"used"`
	Limit int64  `json:"limit"`
}

// Recovery is the body of GET /dht/recover.
type Recovery struct {
	Name       string              `json:"name"`
	Cluster    partition.ClusterID `json:"cluster"`
	Peers      []partition.Peer    `json:"peers"`
	Version    partition.Version   `json:"version"`
	RaftTerm   uint64              `json:"raft_term"`
	RaftIndex  uint64              `json:"raft_index"`
	Partitions int                 `json:"partitions"`
	Missing    []partition.ID      `json:"missing"`
	Stale      []partition.ID      `json:"stale"`

	AbortedWrites int `json:"aborted_writes"`
}

// LeaveStalled starts the reason why a node is not ready while its leave waits for space.
const LeaveStalled = "the leave cannot finish"

// Left is the reason why a node that has left its cluster is not ready.
const Left = "this node has left its cluster: stop it, or have it join again; to use it alone: dht leave --alone"
