package replica

import (
	"fmt"
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Node is the protocol state of all copies of one node. Its methods pass each input on to the type that owns
// the state. After each input the caller does the work that Ready returns.
type Node struct {
	cfg       Config
	m         *partition.Map // nil before SetMap
	now       health.Instant
	startedAt health.Instant
	// cfgTimeAt is when the time of day was Config.Time.
	cfgTimeAt health.Instant
	// changefeedSeenAt is when the map's stamp was last raised for feeds, which happens every 15 s while there are
	// feeds; 0: never.
	changefeedSeenAt health.Instant

	// up: the map shows this node's own start (PeerUp), at ring version upAt. Before that, the node may have
	// forgotten a later map. So it grants, acknowledges, answers, proposes and deletes nothing.
	up   bool
	upAt partition.Version

	clock      ttlClock
	hadEntries bool // the store had some at the start
	stopping   bool // see Withdraw
	full       bool // see SetFull

	replicas       []*localReplica                     // by partition; nil if this node has none
	foundAtStart   map[partition.ID]partition.Position // in the store at the start, until the first map arrives
	pendingDeletes map[partition.ID]int                // deletions of a partition's copy that are not stored yet
	peers          map[partition.NodeID]*peer          // all that this node has ever heard of

	health     *health.Monitor // the failure detectors
	succession succession

	out       outbox
	unsent    []*primary // with entries to send
	proposals proposalQueue
	transfers transfers
	// chunkBytes is the size of the chunks that this node has accepted and not stored yet.
	chunkBytes int
	rescues    rescues

	nextHeartbeat      health.Instant
	busyAt             health.Instant // when there was last work other than beacons, or a silent peer; see isFullLearner
	commitsPersistedAt health.Instant // when persistCommits ran last
	broadcastAll       bool           // see broadcastCommits
}

// New returns the state of a node that was started at now with these copies in its store. The node does
// nothing before SetMap shows its PeerUp.
func New(cfg Config, stored map[partition.ID]partition.Position, now health.Instant) *Node {
	hadEntries := false
	for _, r := range stored {
		hadEntries = hadEntries || r.Last.Seq > 0
	}
	return &Node{
		cfg: cfg, now: now, startedAt: now, cfgTimeAt: now,
		foundAtStart: stored, hadEntries: hadEntries,
		pendingDeletes: make(map[partition.ID]int),
		peers:          make(map[partition.NodeID]*peer),
		out:            outbox{appends: make(map[destination]*openBatch), acks: make(map[partition.NodeID]*AckBatch)},
		health:         health.NewMonitor(cfg.Self, cfg.Thresholds, now),
		transfers:      transfers{running: make(map[uint64]*transfer)},
	}
}

// setTime records the time of an input.
func (n *Node) setTime(now health.Instant) {
	n.health.Advance(n.now, now)
	n.now = max(n.now, now)
}

// SetMap adopts a newer map. It ignores an older one.
func (n *Node) SetMap(m *partition.Map, now health.Instant) {
	n.setTime(now)
	if n.m != nil && m.Version <= n.m.Version {
		return
	}
	old := n.m
	if old != nil && m.Stamp > old.Stamp && len(m.Peers) == len(old.Peers) { // else it rose for a new peer
		n.changefeedSeenAt = now
	}
	n.m = m
	if !n.up {
		self, ok := m.Peer(n.cfg.Self)
		if !ok || self.Incarnation != n.cfg.Incarnation {
			return
		}
		n.up, n.upAt, old = true, self.UpAt, nil
		n.replicas = make([]*localReplica, len(m.Table))
	}
	if old == nil || !slices.Equal(old.Peers, m.Peers) {
		n.broadcastAll = true
		n.health.SetPeers(m)
	}
	for i := range m.Table {
		id, row := partition.ID(i), &m.Table[i]
		if old == nil || !sameRow(&old.Table[i], row) {
			n.setRow(id, row)
		} else if r := n.replicas[id]; r != nil {
			r.row = row
		}
	}
	n.foundAtStart = nil
	n.sendHeartbeats()
}

func sameRow(a, b *partition.Row) bool {
	return a.Epoch == b.Epoch && slices.Equal(a.Target, b.Target) && a.MinInSync == b.MinInSync
}

// setRow adopts a partition's row, and makes a copy if the row wants one. If the partition was reset
// (Row.ResetAt), its data were given up, and an older copy is deleted. While the node runs, every copy that
// it has is older. For a copy that was found in the store, the term of its last entry tells.
func (n *Node) setRow(id partition.ID, row *partition.Row) {
	r := n.replicas[id]
	log, inStore := n.foundAtStart[id]
	if r != nil && r.row.ResetAt != row.ResetAt || log.Last.Seq > 0 && log.Last.Term < partition.Term(row.ResetAt) {
		if r != nil {
			r.endTerm()
		}
		n.deleteStored(id)
		r, inStore = nil, false
	}
	if r == nil && (inStore || row.HasCopy(n.cfg.Self)) {
		if !inStore {
			log = partition.PositionAfter(partition.EntryID{})
		}
		r = newLocalReplica(n, id, log)
		r.unstored = n.pendingDeletes[id]
	}
	if n.replicas[id] = r; r != nil {
		r.setRow(row)
	}
}

// replica returns this node's copy of a partition, or nil.
func (n *Node) replica(id partition.ID) *localReplica {
	if int(id) < len(n.replicas) {
		return n.replicas[id]
	}
	return nil
}

// Receive handles a message of another node, from that incarnation. It keeps the message and its byte slices.
func (n *Node) Receive(from partition.NodeID, inc partition.Incarnation, m Message, now health.Instant) {
	n.setTime(now)
	if !n.up {
		if b, ok := m.(*Heartbeat); ok && Failpoint(grantBeforeUp) {
			n.peer(from).onHeartbeat(b)
		}
		return
	}
	// A node sends nothing important before the map has its present incarnation. Messages from any other
	// incarnation are ignored. Otherwise a stranger could silence the real node, or move the cluster's time.
	if !n.m.IsUpIn(from, inc) {
		return
	}
	p := n.peer(from)
	if inc > p.inc { // messages to the earlier one are lost
		restarted := p.inc != 0
		p.inc = inc
		p.health.OnRestart(n.now)
		if restarted {
			p.probeReplicas(true)
		}
	}
	p.health.OnMessage(n.now)
	switch m := m.(type) {
	case *Heartbeat:
		p.onHeartbeat(m)
	case *LeaseGrant:
		p.onGrant(m)
	case *AppendBatch:
		for i := range m.Appends {
			n.receive(from, &m.Appends[i])
		}
	case *AckBatch:
		for i := range m.Acks {
			n.receive(from, &m.Acks[i])
		}
	case partitionMessage:
		n.receive(from, m)
	}
}

// receive passes on a message about a partition if it is of the present term. A message of a later term comes
// before the map that begins this term, and is lost. That costs no time, because when the map arrives this
// node sends a Report, or a Query, without being asked.
func (n *Node) receive(from partition.NodeID, m partitionMessage) {
	id, term := m.header()
	r := n.replica(id)
	if r == nil {
		return
	}
	_, isAck := m.(*Ack)
	if term == r.row.Term || isAck && Failpoint(ackAcrossTerms) {
		r.receive(from, m)
	}
}

// Refused says that a peer's address refuses connections, so its process is gone.
func (n *Node) Refused(peer partition.NodeID, now health.Instant) {
	n.setTime(now)
	if n.m.HasPeer(peer) {
		n.peer(peer).health.OnRefused()
	}
}

// Lost says that messages to a peer or from it may be lost, as when a connection has broken.
func (n *Node) Lost(peer partition.NodeID, now health.Instant) {
	n.setTime(now)
	if n.m.HasPeer(peer) {
		n.broadcastAll = true
		n.peer(peer).probeReplicas(false)
		n.peer(peer).resendAcks()
	}
}

// Tick tells the Node the time. Call it every 100 ms.
func (n *Node) Tick(now health.Instant) {
	n.setTime(now)
	n.proposals.ticked = true
	if !n.up {
		return
	}
	heartbeatDue := now >= n.nextHeartbeat
	if heartbeatDue {
		n.nextHeartbeat = now.Add(n.cfg.HeartbeatInterval)
		n.sendHeartbeats()
		n.probePaths()
		n.broadcastCommits()
	}
	if heartbeatDue || !n.isIdle() {
		for _, r := range n.replicas {
			if r != nil {
				r.tick()
			}
		}
	}
	n.transfers.startQueued(n.cfg.MaxTransfers) // one may have become urgent
	n.persistCommits()
	switch changed := n.health.Evaluate(n.m, n.now); {
	case changed && n.health.IsSlow():
		n.shedRoles()
	case changed:
		n.sendHeartbeats() // they say that it is fast again
	}
}

// idleAfter is the time without work after which a node is idle. Copies rarely wait longer than that for
// anything.
const idleAfter = 2 * time.Second

// isFullLearner reports whether it is enough to tick the copies with every beacon, not ten times a second. A node
// may have a thousand copies, and without this their ticks took a fifth of the CPU of an unused cluster.
func (n *Node) isIdle() bool { return n.now.Sub(n.busyAt) >= idleAfter }

// Ready returns the work that must be done at once, and forgets it.
func (n *Node) Ready() Ready {
	r := n.out.ready
	n.out.ready = Ready{}
	r.Changes = n.proposals.take()
	r.Messages, r.Writes = len(n.unsent)+len(n.out.messages) > 0, len(n.out.writes) > 0
	if r.Messages || r.Writes || len(r.Responses)+len(r.Jobs)+len(r.Changes) > 0 {
		n.busyAt = n.now
	}
	return r
}

// Messages returns the messages that must be sent, and forgets them. One loop sends all of them, so that they
// keep their order.
func (n *Node) Messages() []Outbound {
	for i := 0; i < len(n.unsent); i++ { // the list may grow meanwhile
		n.unsent[i].sendEntries()
	}
	clear(n.unsent)
	n.unsent = n.unsent[:0]
	return n.out.takeMessages()
}

// Writes returns the writes that must be stored durably, and forgets them. One loop stores all of them in
// their order, and calls Stored.
func (n *Node) Writes(now health.Instant) []Write {
	n.setTime(now)
	writes := n.out.writes
	n.out.writes = nil
	n.health.OnWritesStarted(len(writes), n.now)
	return writes
}

// Stored says that writes are durable.
func (n *Node) Stored(writes []Write, now health.Instant) {
	n.setTime(now)
	n.health.OnStored(batchOf(writes), n.now)
	for i := range writes {
		w := &writes[i]
		if w.Chunk != nil {
			n.chunkBytes -= w.Chunk.size()
		}
		if w.Drop {
			n.onDeleted(w.Partition)
		} else if n.replica(w.Partition) == w.replica {
			w.replica.onStored(w)
		}
	}
}

func batchOf(writes []Write) health.Batch {
	b := health.Batch{Writes: len(writes)}
	for i := range writes {
		b.HasChunk = b.HasChunk || writes[i].Chunk != nil
		for j := range writes[i].Entries {
			b.Bytes += writes[i].Entries[j].Size()
		}
	}
	return b
}

// StoreProbed says how long the store has taken for a batch that the Node does not know of. So a node without
// writes knows how fast its disk is, too.
func (n *Node) StoreProbed(took time.Duration, now health.Instant) {
	n.setTime(now)
	n.health.OnDiskSample(took, n.now)
}

// UnstoredChunkBytes returns the size of the chunks that will soon take space in the store.
func (n *Node) UnstoredChunkBytes() int { return n.chunkBytes }

// Resolved says that the outcome of the last Changes is known, and that SetMap was called with a map that
// shows it.
func (n *Node) Resolved(now health.Instant) {
	n.setTime(now)
	done := n.proposals.inflight
	n.proposals.inflight = nil
	for _, p := range done {
		p.onResolved(n)
	}
}

// servingPrimary returns the partition's primary if it is this node and serves. term, unless 0, must be the present
// one. The errors are partition.ErrNotPrimary and ErrUnavailable.
func (n *Node) servingPrimary(id partition.ID, term partition.Term) (*primary, error) {
	r := n.replica(id)
	switch {
	case r == nil || r.primary == nil || term != 0 && term != r.row.Term:
		return nil, partition.ErrNotPrimary
	case r.primary.phase != serving:
		return nil, fmt.Errorf("%w: partition %d changes its primary", partition.ErrUnavailable, id)
	}
	return r.primary, nil
}
