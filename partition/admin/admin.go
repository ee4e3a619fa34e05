// Package admin has the arguments, results and errors of cluster administration (join, leave, forget and changes of
// settings), and the rules for node names and addresses. The node implements these operations and httpapi serves
// them. This package knows neither.
package admin

import (
	"errors"
	"strings"
	"time"

	"pipelinedht/partition"
)

// These errors mean that nothing has changed. They are wrapped in messages that tell the operator what to do.
var (
	// ErrJoin means that the join list is not usable.
	ErrJoin = errors.New("join refused")
	// ErrConflict means that the state of the cluster forbids the request, for example because a name is taken.
	ErrConflict = errors.New("conflict")
	// ErrNoPeer means that no peer has that name.
	ErrNoPeer = errors.New("unknown peer")
)

// These errors explain why a node is not ready, and clients act on them.
var (
	// ErrLeft means that the node has left its cluster on request, and serves at most the keys that it has kept.
	ErrLeft = errors.New("this node has left its cluster")
	// ErrRetired accompanies ErrLeft if the node serves no keys at all.
	ErrRetired = errors.New("it refuses all requests for keys")
	// ErrLeaveStalled means that the node cannot finish leaving, because a node that must take its replicas is down,
	// the other nodes lack space, or a partition's only replica is corrupt.
	ErrLeaveStalled = errors.New("the leave cannot finish")
)

type JoinReport struct {
	AlreadyMember bool // the node is already in a contact's cluster, so nothing changed
	Imported      int  // keys that this node brought and that are in the cluster now
	Replaced      int  // values in the cluster that a later write or delete on this node has replaced
	Lost          int  // keys of this node that had a later write in the cluster
	Waiting       int  // partitions whose data is on no running peer
	Damaged       int  // ranges of keys that this node could not read from its disk, and has left out
}

// ForgetReport describes the effects of removing a peer by force.
type ForgetReport struct {
	Lost int // partitions whose data is lost
	// Gone reports whether the peer has already left the map. If not, it leaves once its replicas are rebuilt
	// elsewhere.
	Gone bool
	// RolledBack counts the partitions that continue from an older replica, and may lack the latest writes.
	RolledBack int
	// Shortfall estimates the bytes that the remaining nodes lack for the peer's replicas. Their repair waits
	// for that space.
	Shortfall int64
}

// Contact is one entry of a join list, which names a peer of the cluster to join.
type Contact struct {
	Name    string // the peer's name; empty if unknown
	Address string // host:port, an IPv6 host in brackets
}

// SettingsChange has new values for a cluster's settings. A field that is 0 stays as it is.
type SettingsChange struct {
	Replicas int // replication factor, 1 to partition.MaxReplicas
	Missing  int // HTTP status for a missing key, 200 or 404
	// ReplaceAfter is the downtime after which a node's replicas are rebuilt. A negative value clears the setting, so
	// that the nodes' flags apply again.
	ReplaceAfter time.Duration
}

// Unset is the text form of a cleared setting, for which the nodes' flags apply.
const Unset = "unset"

// ParseReplaceAfter parses a value for SettingsChange.ReplaceAfter. Its error describes the valid values.
func ParseReplaceAfter(text string) (time.Duration, error) {
	if text == Unset {
		return -1, nil
	}

	d, err := time.ParseDuration(text)
	if err != nil || d < time.Second {
		return 0, errors.New("give 1s or more, such as 30m or 48h, or " + Unset + " to go back to the nodes' --replace-after")
	}
	return d, nil
}

// FormatReplaceAfter is the inverse of ParseReplaceAfter. It leaves out the zeros of "2h0m0s".
func FormatReplaceAfter(d time.Duration) string {
	if d <= 0 {
		return Unset
	}
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(d.String())
}

// SettingsReport is the result of changing the cluster's settings.
type SettingsReport struct {
	Settings partition.Settings // after the change
	Notes    []string           // human-readable consequences of the change
}

// MissingStatus returns the setting "missing", which is the HTTP status for a key without a value.
func MissingStatus(s partition.Settings) int {
	if s.Strict {
		return 404
	}
	return 200
}
