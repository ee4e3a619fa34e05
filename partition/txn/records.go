package txn

import (
	"encoding/binary"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// Attempt is one try of a coordinator at a request.
type Attempt struct {
	ID       partition.OpID // names the coordinator
	Receipt  Name
	Deadline partition.Time // of the request
	// Only the primary of this cluster, partition and term may decide the attempt. Terms start again in the next
	// cluster, into which a node that leaves takes its replicas along.
	Cluster partition.ClusterID
	Home    partition.ID // of the anchor
	Term    partition.Term
}

func (a *Attempt) code(c *wire.Coder) {
	CodeID(c, &a.ID)
	name := a.Receipt[:]
	c.Bytes(&name)
	c.Check(len(name) == len(a.Receipt))
	if c.Reading() {
		copy(a.Receipt[:], name)
	}
	wire.Number(c, &a.Deadline)
	wire.Number(c, &a.Cluster)
	wire.Number(c, &a.Home)
	wire.Number(c, &a.Term)
}

// CodeID codes the ID of an attempt.
func CodeID(c *wire.Coder, id *partition.OpID) {
	wire.Number(c, &id.Node)
	wire.Number(c, &id.Incarnation)
	wire.Number(c, &id.Counter)
}

// Intent is the lock on one key, with the write that takes effect if its attempt commits.
type Intent struct {
	Attempt Attempt
	// Write has Kind, Existed, Expires, Ended and Value. Kind is 0 if the line changes nothing.
	Write partition.Entry
	// TTL is set if the write starts one, from partition.ReceiptLevel on. It runs from the commit: see ExpiresAfter.
	TTL time.Duration
}

// ExpiresAfter returns the expiry of the write, given Receipt.DecidedAt. Locks may have been waited for since the
// Prepare, and that time must not count.
func (in *Intent) ExpiresAfter(decidedAt partition.Time) partition.Time {
	if in.TTL == 0 || decidedAt == 0 {
		return in.Write.Expires
	}
	return decidedAt.After(in.TTL)
}

func (in *Intent) code(c *wire.Coder) {
	in.Attempt.code(c)
	wire.Byte(c, &in.Write.Kind)
	hasTTL := in.TTL != 0
	c.Flags(&in.Write.Existed, &hasTTL)
	if hasTTL {
		wire.Number(c, &in.TTL)
	}
	wire.Number(c, &in.Write.Expires)
	wire.Number(c, &in.Write.Ended)
	c.Bytes(&in.Write.Value)
	c.Check(in.Write.Kind <= partition.EntryTombstone)
}

// Value returns the intent as the value of its record.
func (in *Intent) Value() []byte {
	c := wire.Encoder(len(in.Write.Value) + 96)
	in.code(&c)
	return c.Whole()
}

// IntentOf is the inverse of Intent.Value. The result aliases value.
func IntentOf(value []byte) (in Intent, err error) {
	c := wire.Decoder(value)
	in.code(&c)
	return in, c.End()
}

// Receipt is the decision of a request, and its response.
type Receipt struct {
	Attempt     partition.OpID
	Committed   bool
	Fingerprint uint64         // 0 without an idempotency key
	Partitions  []partition.ID // where the attempt has intents that depend on the decision
	// DecidedAt is when the TTLs of those intents start. It is 0 without any intents, and below partition.ReceiptLevel.
	DecidedAt partition.Time
	// Prepared has the results of all lines but the anchor's, in lock order. Without an idempotency key nobody but
	// the coordinator asks for them, so they are not stored.
	Prepared []Result
	Anchor   Result
}

func (r *Receipt) code(c *wire.Coder) {
	CodeID(c, &r.Attempt)
	hasTime := r.DecidedAt != 0
	c.Flags(&r.Committed, &hasTime)
	if hasTime {
		wire.Number(c, &r.DecidedAt)
	}

	wire.Number(c, &r.Fingerprint)
	wire.List(c, &r.Partitions, 1)
	for i := range r.Partitions {
		wire.Number(c, &r.Partitions[i])
	}

	wire.List(c, &r.Prepared, minResultBytes)
	for i := range r.Prepared {
		r.Prepared[i].code(c)
	}
	r.Anchor.code(c)
}

// Value returns the receipt as the value of its record.
func (r *Receipt) Value() []byte {
	c := wire.Encoder(64 + len(r.Anchor.Value) + 24*len(r.Prepared))
	r.code(&c)
	return c.Whole()
}

// ReceiptOf is the inverse of Receipt.Value. The result aliases value.
func ReceiptOf(value []byte) (r Receipt, err error) {
	c := wire.Decoder(value)
	r.code(&c)
	return r, c.End()
}

// Expiry returns until when a receipt must be kept, for a request with that deadline. A retry at the end of the
// RetryWindow has a deadline that is later by as much.
func (r *Receipt) Expiry(deadline partition.Time) partition.Time {
	if r.Fingerprint == 0 {
		return deadline.After(clockMargin)
	}
	return deadline.After(RetryWindow + clockMargin)
}

// IsObsolete reports whether none of the receipt's intents is left (T6). expiry is that of the receipt, and has
// passed. oldest has the earliest deadline of the intents that each partition has had since then, or 0 if unknown.
func (r *Receipt) IsObsolete(expiry partition.Time, oldest []partition.Time) bool {
	for _, p := range r.Partitions {
		if int(p) < len(oldest) && oldest[p] <= expiry {
			return false
		}
	}
	return true
}

// anonymousName names the receipt of an attempt without an idempotency key.
func anonymousName(id partition.OpID) Name {
	text := make([]byte, 0, 24)
	for _, n := range [...]uint64{uint64(id.Node), uint64(id.Incarnation), id.Counter} {
		text = binary.BigEndian.AppendUint64(text, n)
	}
	return nameOf(text)
}
