package status

import (
	"fmt"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
	"pipelinedht/partition/latency"
)

// NodeReport is what a node reports about itself for the cluster status. Nodes of different releases exchange it.
type NodeReport struct {
	At          time.Time           `json:"at"` // by its own clock
	Started     time.Time           `json:"started"`
	Version     string              `json:"version,omitempty"`     // of its release; absent in older ones
	Serving     bool                `json:"serving"`               // it serves at least some keys
	NotReady    string              `json:"not_ready,omitempty"`   // why /readyz returns 503
	CatchingUp  bool                `json:"catching_up,omitempty"` // it is not ready only because its replicas are catching up
	Merge       *MergeCounts        `json:"import,omitempty"`      // of what it brought to the cluster
	Conflicts   *MergeConflicts     `json:"merge,omitempty"`       // the conflicts of its last join by discovery
	Rollback    *Rollback           `json:"rollback,omitempty"`    // absent unless it has found one
	Damaged     int                 `json:"damaged"`               // replicas that are damaged or incomplete, and not being rebuilt yet
	Irreparable int                 `json:"irreparable,omitempty"` // those of them that no other node has in sync
	Slow        string              `json:"slow,omitempty"`        // the cause of a gray failure: disk, network, pauses, link or clock
	BadLinks    []partition.NodeID  `json:"bad_links,omitempty"`   // the peers at their other ends
	Index       string              `json:"index,omitempty"`       // a storage.IndexState; absent in older releases
	Storage     string              `json:"storage,omitempty"`     // OnDisk or InMemory; absent in older releases
	Stored      uint64              `json:"stored"`                // bytes that the data take there
	Disk        *Disk               `json:"disk,omitempty"`        // in memory: the space for records, if the process has a limit
	Replicas    *ReplicaReport      `json:"replicas,omitempty"`    // absent in older releases
	Memory      Memory              `json:"memory"`
	Unusable    []InvalidFile       `json:"unusable,omitempty"` // files of secrets, tokens and certificates, or lines of them
	Requests    map[string]*kv.Load `json:"requests"`           // by kind: read, write, list and batch; a kind that has not occurred is absent
	Connections int                 `json:"connections"`        // of clients
	Usage       *kv.Usage           `json:"usage,omitempty"`    // only between nodes; clients get the sum
	Transfers   []Transfer          `json:"transfers"`          // running transfers to other nodes

	// These are absent in older releases.
	Operations  map[string]*kv.Load       `json:"operations,omitempty"`    // by kind: read, write and list; each line of a request counts
	Fsyncs      latency.Counts            `json:"fsyncs,omitzero"`         // absent in memory
	Acks        map[string]latency.Counts `json:"acks,omitempty"`          // how long it has waited for each follower, by name
	SlowRequest *kv.SlowRequest           `json:"slow_request,omitempty"`  // the latest of the last five minutes
	DiskDelay   time.Duration             `json:"disk_delay_ns,omitempty"` // by which its disk has typically delayed requests in the last 30 s
	DiskStall   time.Duration             `json:"disk_stall_ns,omitempty"` // for how long its disk has hung, if it does
	SlowFor     time.Duration             `json:"slow_for_ns,omitempty"`   // for how long it has been slow without a break, if it is
	ExpiryLag   time.Duration             `json:"expiry_lag_ns,omitempty"` // how late it deletes expired keys, if by a second or more
	ScrubbedAt  *time.Time                `json:"scrubbed_at,omitempty"`   // when it last finished reading all its files; absent: never
	FileDamage  string                    `json:"file_damage,omitempty"`   // damage that it cannot heal
	Stalled     int                       `json:"stalled,omitempty"`       // partitions that it is the primary of, and has not served for seconds

	// These are about the partitions of which it is the primary. ComparedAt is the time of the oldest comparison of their
	// replicas, and absent until each has had one.
	ComparedAt  *time.Time   `json:"compared_at,omitempty"`
	Differences []Difference `json:"differences,omitempty"`

	// Diverged lists the diverged nodes that this node has found. A fenced node lists only itself.
	Diverged []DivergedNode `json:"diverged,omitempty"`

	// SecretComment says where a comment counts as a cluster secret: "line 1 of FILE".
	SecretComment string `json:"secret_comment,omitempty"`

	// StuckLocks is sent only between nodes, because it names a key. Clients get a reason in the status.
	StuckLocks *StuckLocks `json:"stuck_locks,omitempty"`
}

// IsFull reports whether the node refuses new values. r may be nil.
func (r *NodeReport) IsFull() bool { return r != nil && r.Disk != nil && r.Disk.ReadOnly }

// Kinds of NodeReport.Storage.
const (
	OnDisk   = "disk"
	InMemory = "memory"
)

// Kinds of NodeReport.FileDamage.
const (
	DamageIsPermanent  = "permanent"
	DamageBlocksWrites = "blocks_writes"
)

// ReplicaReport is what a node estimates of its replicas.
type ReplicaReport struct {
	Keys int64 `json:"keys"` // in the partitions of which it is primary
	Used int64 `json:"used"` // bytes of its in-sync replicas
	// Capacity is how many bytes its replicas may take before they reach the repair reserve; absent: no limit.
	Capacity      *int64   `json:"capacity,omitempty"`
	RepairReserve int64    `json:"repair_reserve"`
	Backlog       *Backlog `json:"backlog,omitempty"` // absent if it has nothing to send
}

// Backlog is what a node has yet to send, as the primary, to replicas that are not in sync.
type Backlog struct {
	Replicas int `json:"replicas"`
	// Bytes is an estimate. A replica that only catches up counts with its whole partition.
	Bytes int64 `json:"bytes"`
	// Rate is by how many bytes a second the backlog shrinks; absent: not known yet. It is not the rate of sending,
	// because a transfer that starts again, or that writes outrun, gains nothing.
	Rate    float64 `json:"rate,omitempty"`
	Stalled bool    `json:"stalled,omitempty"`
}

// Disk is a node's space for data, in bytes.
type Disk struct {
	Free     uint64 `json:"free"`
	Total    uint64 `json:"total"`
	Reserve  uint64 `json:"reserve"`
	ReadOnly bool   `json:"read_only"` // the node is full
}

// Memory is the resident memory of the process and its limit, in bytes.
type Memory struct {
	Used  uint64 `json:"used,omitempty"`  // absent where the system does not report it
	Limit int64  `json:"limit,omitempty"` // absent: there is none
}

// MergeCounts is the progress of a joiner's merge, in keys. It restarts from zero after a crash.
type MergeCounts struct {
	Merged   int `json:"imported"` // in the cluster now
	Replaced int `json:"replaced"` // values in the cluster that this node's later write or delete has replaced
	Lost     int `json:"lost"`     // superseded by a later write in the cluster

	// Damaged counts the ranges of keys that could not be read from the node's disk, and were left out.
	Damaged int `json:"damaged,omitempty"`
}

// MergeConflicts describes a join by discovery in which both sides had values for some keys. No operator has seen its
// result, so the status shows it for as long as the node runs.
type MergeConflicts struct {
	At       time.Time `json:"at"`
	Replaced int       `json:"replaced"` // values of the cluster that this node's have replaced
	Dropped  int       `json:"dropped"`  // values of this node that had a later write in the cluster
}

// Rollback says that a node had writes which the cluster had lost, because another node started from an old image of
// its disk. The status shows it for as long as the node runs.
type Rollback struct {
	At     time.Time `json:"at"`
	Merged int       `json:"merged"` // partitions in which these writes had to be merged with newer ones
}

// InvalidFile is a reloaded file, or a line of one, that cannot be used.
type InvalidFile struct {
	Kind string `json:"kind"` // tokens, secret or certificate
	Path string `json:"path"`
	Line int    `json:"line,omitempty"` // absent: the whole file
}

// String says only where the error is. Only the node's log may show parts of the file.
func (f InvalidFile) String() string {
	if f.Line == 0 {
		return f.Path
	}
	return fmt.Sprintf("line %d of %s", f.Line, f.Path)
}

// StuckLocks describes the keys that transactions have locked and cannot release.
type StuckLocks struct {
	Keys       int       `json:"keys"`
	BlockReads bool      `json:"block_reads"` // at least one of them
	Example    StuckLock `json:"example"`
}

// StuckLock is one such key.
type StuckLock struct {
	Key       []byte        `json:"key"`
	Partition partition.ID  `json:"partition"`
	DecidedIn partition.ID  `json:"decided_in"`
	Age       time.Duration `json:"age"`
}

// Transfer is a running transfer of a replica to another node. A host.TransferStatus converts to it.
type Transfer struct {
	Partition partition.ID  `json:"partition"`
	To        string        `json:"to"`
	Snapshot  bool          `json:"snapshot"`
	Chunks    int           `json:"chunks"`
	Keys      int64         `json:"keys"`
	Bytes     int64         `json:"bytes"`
	Total     int64         `json:"total_bytes"`
	Age       time.Duration `json:"age_ns"`
}
