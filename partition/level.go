package partition

import (
	"errors"
	"strings"
)

// Level is a feature level. A release takes a new one if it writes something that earlier releases cannot read: in
// messages, on disk or in the Raft log.
//
// Releases can be mixed in a rolling upgrade, because no node writes anything newer than Map.Level. For example,
// level 2 adds a field to records. Nodes write it only once Map.Level is 2, and all later releases must still read
// records without it.
type Level int

// NewestLevel is the level of this release.
const NewestLevel Level = 11

// AddLevel introduces OpAdd, Op.KeepEnd, LogRecord.Sum, and the RPC that reports the progress of idle changefeeds.
const AddLevel Level = 2

// ZoneLevel introduces Peer.Zone.
const ZoneLevel Level = 3

// SpreadLevel introduces in-sync sets that keep two failure domains, and unclean elections: a partition whose
// in-sync replicas are given up continues from a stale one (Row.Former).
const SpreadLevel Level = 4

// CapacityLevel introduces weights, replica limits, changes of settings, cancelling a leave, compacted logs, and
// the RPC that counts keys.
const CapacityLevel Level = 4

// TxnLevel introduces transactions and idempotency keys (package txn), consistent backups, and Outcome.TTL.
const TxnLevel Level = 5

// HalfInSyncLevel lowers Row.MinInSync to half the replication factor, rounded up.
const HalfInSyncLevel Level = 6

// ReceiptLevel introduces receipts that depend neither on the order of a request's lines, nor on the quotes around its
// idempotency key. It also introduces TTLs that run from a transaction's commit, receipts that leave large values out,
// and the rescue of receipts.
const ReceiptLevel Level = 6

// IndexLevel introduces the node-wide index of keys. An older release would write keys without it.
const IndexLevel Level = 7

// IncrementLevel introduces incremental backups, and the time of the last restore point in Raft's state.
const IncrementLevel Level = 7

// LinkLevel introduces the messages by which nodes tell a bad link between two of them from a sick node.
const LinkLevel Level = 8

// LossLevel introduces positions of backups that say when data was last given up.
const LossLevel Level = 8

// ScheduleLevel introduces a record of the last restore point for each scheduled repository.
const ScheduleLevel Level = 8

// RollbackLevel introduces the messages by which a replica tells a restarted primary whether it is ahead.
const RollbackLevel Level = 8

// PieceLevel introduces full backups in pieces. After a rollback, an older release could not continue their repository.
const PieceLevel Level = 8

// CommentLevel introduces comments in the file of secrets. An older release takes each line for a secret.
const CommentLevel Level = 8

// FoundersLevel introduces the founders that a new cluster waits for, in Raft's state.
const FoundersLevel Level = 8

// ReplaceAfterLevel introduces Settings.ReplaceAfter.
const ReplaceAfterLevel Level = 8

// WaitsLevel introduces responses that say what they have waited for at the primary.
const WaitsLevel Level = 8

// RenewalLevel introduces idempotency keys for renewals, and for writes that wait for their condition.
const RenewalLevel Level = 9

// SharedPollLevel introduces polls that fetch the changes under many prefixes, for all watches of a node.
const SharedPollLevel Level = 10

// CompareLevel introduces the RPC by which a primary compares its replica with a follower's.
const CompareLevel Level = 11

// PrefixSetLevel introduces polls that name the prefixes of an earlier one, and do not repeat them.
const PrefixSetLevel Level = 11

// CheckLevel fails if the cluster has not reached a feature level, and names the nodes that hold it back. The error is
// both ErrUnavailable and errors.ErrUnsupported, so that clients can tell that a retry will not help.
func (m *Map) CheckLevel(level Level) error {
	if m.Level >= level {
		return nil
	}

	var older []string
	for _, p := range m.Peers {
		if p.Level < level {
			older = append(older, p.Name)
		}
	}

	if len(older) == 1 {
		return levelError("node " + older[0] + " has an older release, which cannot do this: upgrade it first")
	}
	return levelError("the nodes " + strings.Join(older, ", ") + " have an older release, which cannot do this: upgrade them first")
}

// levelError wraps errors.ErrUnsupported without saying so in its text.
type levelError string

func (e levelError) Error() string   { return ErrUnavailable.Error() + ": " + string(e) }
func (e levelError) Unwrap() []error { return []error{ErrUnavailable, errors.ErrUnsupported} }
