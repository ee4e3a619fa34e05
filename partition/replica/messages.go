package replica

import (
	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/wire"
)

// Message is a message between nodes about copies.
type Message interface {
	kind() kind
	// code encodes or decodes the fields.
	code(c *wire.Coder)
}

// kind is a message's first byte.
type kind uint8

const (
	kindHeartbeat kind = iota + 1
	kindLeaseGrant
	kindQuery
	kindReport
	kindFetch
	kindChunk
	kindChunkAck
	kindAppendBatch
	kindAckBatch
	kindStepDown
	kindDetached
	kindDrop
	kindCommits
	kindSuspect // from partition.SpreadLevel on
	kindEnd     // the number of kinds plus one
)

// partitionMessage is a message about one partition. It has the term that its sender uses. A receiver whose row
// has another term ignores it.
type partitionMessage interface {
	header() (partition.ID, partition.Term)
}

// Heartbeat asks the receiver for a Grant, four times a second.
type Heartbeat struct {
	Version     partition.Version    // of the sender's map
	Sent        health.Instant       // on the sender's clock; the Grant repeats it
	Time        partition.Time       // the cluster's time; 0: the sender does not know it
	Stopping    bool                 // the sender will stop soon: see Node.Withdraw
	Full        bool                 // the sender's disk is nearly full: see Node.SetFull
	Slow        bool                 // the sender takes writes badly: see "Slow nodes"
	BadPath     bool                 // the receiver's network does, as the sender sees it
	DiskLatency health.LatencyBucket // of the sender's store
}

func (m *Heartbeat) code(c *wire.Coder) {
	wire.Number(c, &m.Version)
	wire.Number(c, &m.Sent)
	wire.Number(c, &m.Time)
	var none bool
	codeHealth(c, &m.DiskLatency, &m.Stopping, &m.Full, &none, &m.Slow, &m.BadPath)
}

// LeaseGrant is a promise not to take over from the receiver for Config.TakeoverDelay, counted from the Beacon's
// arrival. It covers terms up to Version. For the receiver it is a lease.
type LeaseGrant struct {
	Version partition.Version // of the Beacon
	Sent    health.Instant    // of the Beacon
	// MinVersion is the last ring version at which the sender took a partition from the receiver, or the version
	// of the sender's own PeerUp if that is later. The grant counts only if the receiver has a map of that
	// version. With an older map it might not know yet that it has lost a partition.
	MinVersion  partition.Version
	Time        partition.Time       // as in Beacon
	Stopping    bool                 // as in Beacon
	Full        bool                 // as in Beacon
	DiskStuck   bool                 // the store has accepted nothing for Config.SuspectTimeout, but had work
	Slow        bool                 // as in Beacon
	BadPath     bool                 // as in Beacon
	DiskLatency health.LatencyBucket // as in Beacon
}

func (m *LeaseGrant) code(c *wire.Coder) {
	wire.Number(c, &m.Version)
	wire.Number(c, &m.Sent)
	wire.Number(c, &m.MinVersion)
	wire.Number(c, &m.Time)
	codeHealth(c, &m.DiskLatency, &m.Stopping, &m.Full, &m.DiskStuck, &m.Slow, &m.BadPath)
}

// Query asks a copy for a Report. Its number comes from the same counter as the sender's transfers. A copy
// that answers accepts no transfer with a lower number. So a transfer that is still on its way cannot change
// what the Report says.
type Query struct {
	Partition partition.ID
	Term      partition.Term
	Number    uint64
	Log       partition.Position // the History of the sender's log, without Missing
}

func (m *Query) code(c *wire.Coder) {
	codeHeader(c, &m.Partition, &m.Term)
	wire.Number(c, &m.Number)
	codePosition(c, &m.Log)
}

// Report says how far a copy's log goes, when everything that the copy accepted is durable. The copy
// acknowledges nothing of an older term afterwards. It sends a Report without a Query, with Number 0, when it
// sees a new term, when it got a place in the partition, or when it is damaged.
type Report struct {
	Partition partition.ID
	Term      partition.Term
	Number    uint64            // of the Query
	Last      partition.EntryID // newest entry
	Commit    partition.Seq     // known to be committed
	// NeedsSnapshot: no part of the copy can be used. It needs a transfer of everything.
	NeedsSnapshot bool
	// Common is the last entry that the copy shares with Query.Log and up to which its data are complete.
	// Keys are the keys that later entries of its own log have changed. A transfer of everything after
	// Common, and of Keys, makes the copy equal.
	Common partition.EntryID
	Keys   [][]byte
}

func (m *Report) code(c *wire.Coder) {
	codeHeader(c, &m.Partition, &m.Term)
	wire.Number(c, &m.Number)
	codeID(c, &m.Last)
	wire.Number(c, &m.Commit)
	c.Flags(&m.NeedsSnapshot)
	codeID(c, &m.Common)
	wire.List(c, &m.Keys, 1)
	for i := range m.Keys {
		c.Bytes(&m.Keys[i])
	}
}

// Fetch asks an in-sync copy that has a longer log for everything after After, as one Chunk.
type Fetch struct {
	Partition partition.ID
	Term      partition.Term
	After     partition.EntryID
}

func (m *Fetch) code(c *wire.Coder) {
	codeHeader(c, &m.Partition, &m.Term)
	codeID(c, &m.After)
}

// Chunk is a piece of a transfer. The first one (Index 0) has the head. All have values.
type Chunk struct {
	Partition      partition.ID
	Term           partition.Term
	Transfer       uint64 // number of the transfer at its sender
	Index          int
	Last           bool
	LegacyThrottle bool                    // set by releases before level 4, whose receivers then pause; ignored
	Head           *partition.TransferHead // Index 0 only
	Values         []partition.KeyState
}

func (m *Chunk) code(c *wire.Coder) {
	codeHeader(c, &m.Partition, &m.Term)
	wire.Number(c, &m.Transfer)
	wire.Number(c, &m.Index)
	hasHead := m.Head != nil
	reset := hasHead && m.Head.Reset
	skips := hasHead && m.Head.Since.Seq > 0 // only from partition.CapacityLevel on
	c.Flags(&m.Last, &m.LegacyThrottle, &hasHead, &reset, &skips)
	c.Check(!skips || hasHead && !reset)
	if hasHead {
		if c.Reading() {
			m.Head = &partition.TransferHead{Reset: reset}
		}
		codeID(c, &m.Head.After)
		if skips {
			codeID(c, &m.Head.Since)
			c.Check(0 < m.Head.Since.Seq && m.Head.Since.Seq < m.Head.After.Seq)
		}
		wire.List(c, &m.Head.Records, 5)
		for i := range m.Head.Records {
			codeRecord(c, &m.Head.Records[i])
		}
		codePosition(c, &m.Head.Position)
	}
	wire.List(c, &m.Values, 2)
	for i := range m.Values {
		codeState(c, &m.Values[i])
	}
}

// ChunkAck says that the chunks of a transfer are durable up to Index.
type ChunkAck struct {
	Partition partition.ID
	Term      partition.Term
	Transfer  uint64
	Index     int
}

func (m *ChunkAck) code(c *wire.Coder) {
	codeHeader(c, &m.Partition, &m.Term)
	wire.Number(c, &m.Transfer)
	wire.Number(c, &m.Index)
}

// AppendBatch carries entries of any number of partitions.
type AppendBatch struct{ Appends []Append }

// Append has entries of one partition with consecutive sequences. Without entries it says that everything is
// committed, which the receiver stores: see Node.persistCommits.
type Append struct {
	Partition partition.ID
	Term      partition.Term
	Prev      partition.EntryID // the entry before the first one
	Commit    partition.Seq     // the sender's commit sequence
	Entries   []partition.Entry
}

func (m *AppendBatch) code(c *wire.Coder) {
	wire.List(c, &m.Appends, 6)
	for i := range m.Appends {
		a := &m.Appends[i]
		codeHeader(c, &a.Partition, &a.Term)
		codeID(c, &a.Prev)
		wire.Number(c, &a.Commit)
		wire.List(c, &a.Entries, 8)
		for j := range a.Entries {
			codeEntry(c, &a.Entries[j])
		}
	}
}

// AckBatch says what has become durable with one batch of the store.
type AckBatch struct{ Acks []Ack }

// Ack says that everything up to Seq is durable at a copy. Gap: there were entries missing before an Append.
type Ack struct {
	Partition partition.ID
	Term      partition.Term
	Seq       partition.Seq
	Gap       bool
}

func (m *AckBatch) code(c *wire.Coder) {
	wire.List(c, &m.Acks, 4)
	for i := range m.Acks {
		a := &m.Acks[i]
		codeHeader(c, &a.Partition, &a.Term)
		wire.Number(c, &a.Seq)
		c.Flags(&a.Gap)
	}
}

// StepDown says that the sender, primary in Term, does not serve any more, so that a backup takes over at
// once.
type StepDown struct {
	Partition partition.ID
	Term      partition.Term
}

func (m *StepDown) code(c *wire.Coder) { codeHeader(c, &m.Partition, &m.Term) }

// Suspect tells a follower that the primary of Term has failed: see isTakeoverAllowed. A learner sends it if it does
// not hear the primary, or the primary does not hear it. A damaged primary sends it about itself.
type Suspect struct {
	Partition partition.ID
	Term      partition.Term
}

func (m *Suspect) code(c *wire.Coder) { codeHeader(c, &m.Partition, &m.Term) }

// Detached says that the sender holds a copy that has had no place in its map since that ring version. It
// keeps the copy until the primary answers with Drop, because a change that takes the copy in might have been
// proposed.
type Detached struct {
	Partition partition.ID
	Term      partition.Term
	Since     partition.Version
}

func (m *Detached) code(c *wire.Coder) {
	codeHeader(c, &m.Partition, &m.Term)
	wire.Number(c, &m.Since)
}

// Drop answers Detached: the primary has proposed nothing that names the copy.
type Drop struct {
	Partition partition.ID
	Term      partition.Term
	Since     partition.Version  // of the Detached
	Log       partition.Position // as in Query
}

func (m *Drop) code(c *wire.Coder) {
	codeHeader(c, &m.Partition, &m.Term)
	wire.Number(c, &m.Since)
	codePosition(c, &m.Log)
}

// Commits says how far the partitions are committed of which the sender is primary. Nodes that route writes
// need it for partition.Op.MadeAfter: see dedupe.
type Commits struct {
	// Version is the version of the sender's map. If a partition's Row.LostAt is above it, the partition was
	// reset since then.
	Version    partition.Version
	Partitions []Committed
}

// Committed says that a partition is committed up to Seq.
type Committed struct {
	Partition partition.ID
	Seq       partition.Seq
}

func (m *Commits) code(c *wire.Coder) {
	wire.Number(c, &m.Version)
	wire.List(c, &m.Partitions, 2)
	for i := range m.Partitions {
		wire.Number(c, &m.Partitions[i].Partition)
		wire.Number(c, &m.Partitions[i].Seq)
	}
}

func (*Heartbeat) kind() kind   { return kindHeartbeat }
func (*LeaseGrant) kind() kind  { return kindLeaseGrant }
func (*Query) kind() kind       { return kindQuery }
func (*Report) kind() kind      { return kindReport }
func (*Fetch) kind() kind       { return kindFetch }
func (*Chunk) kind() kind       { return kindChunk }
func (*ChunkAck) kind() kind    { return kindChunkAck }
func (*AppendBatch) kind() kind { return kindAppendBatch }
func (*AckBatch) kind() kind    { return kindAckBatch }
func (*StepDown) kind() kind    { return kindStepDown }
func (*Detached) kind() kind    { return kindDetached }
func (*Drop) kind() kind        { return kindDrop }
func (*Commits) kind() kind     { return kindCommits }
func (*Suspect) kind() kind     { return kindSuspect }

func (m *Query) header() (partition.ID, partition.Term)    { return m.Partition, m.Term }
func (m *Report) header() (partition.ID, partition.Term)   { return m.Partition, m.Term }
func (m *Fetch) header() (partition.ID, partition.Term)    { return m.Partition, m.Term }
func (m *Chunk) header() (partition.ID, partition.Term)    { return m.Partition, m.Term }
func (m *ChunkAck) header() (partition.ID, partition.Term) { return m.Partition, m.Term }
func (m *Append) header() (partition.ID, partition.Term)   { return m.Partition, m.Term }
func (m *Ack) header() (partition.ID, partition.Term)      { return m.Partition, m.Term }
func (m *StepDown) header() (partition.ID, partition.Term) { return m.Partition, m.Term }
func (m *Suspect) header() (partition.ID, partition.Term)  { return m.Partition, m.Term }
func (m *Detached) header() (partition.ID, partition.Term) { return m.Partition, m.Term }
func (m *Drop) header() (partition.ID, partition.Term)     { return m.Partition, m.Term }
