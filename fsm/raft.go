// Package fsm keeps the map, the one thing that all nodes of a cluster agree on, in a hashicorp/raft log, and
// runs this node's part in that Raft group.
//
// The package has two halves. One is pure: State and its commands (command.go, members.go, state.go).
// State.apply judges the commands and carries them out, deterministically, so every node that applies the
// same log has the same maps. The other half runs the Raft node. It starts the node, proposes commands from
// any node, does a leader's duties, and stops the node. Package raftfix works around faults of
// hashicorp/raft.
//
// The package knows nothing of values, copies or connections. The caller passes in a StreamLayer and a
// Caller. The readers of the map decide what a change of it means.
//
// # Outcomes
//
// Raft's calls and their errors do not say what becomes of a command. Example: a leader appends the command,
// is cut off and answers "leadership lost". Its successor may have the entry and commit it, or not. So every
// command has its proposer's id, its incarnation and a number that only rises. A command whose number is not
// above that proposer's last one is void. A proposer sends one command, again and again under the same
// number, until it has itself applied that number:
//
//	Propose -> hand: leader's Raft -> log -> machine.ApplyBatch on every node -> machine.outcome on the proposer
//
// The state keeps the result of each peer's last command, so a snapshot does not lose it either.
//
// # Concurrency
//
// A published Map is immutable. All exported methods may be called from any goroutine at any time until Close
// returns.
//
// Open starts these goroutines, and Close ends them and waits:
//
//	observe         passes on that Raft has another leader, or this node another role
//	lead            does the leader's duties while this node leads
//	checkReachable  gives the leadership up if the others cannot send it proposals
//	announce        tells the followers at once what is committed
//	compact         keeps the log short
//
// hashicorp/raft has its own goroutines. Package raftfix adds one that receives Raft's requests, and one for
// each snapshot that is being taken or installed.
package fsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/fsm/raftfix"
	"pipelinedht/partition"
	"pipelinedht/partition/notify"
)

// Raft's own time-outs and bounds.
const (
	// heartbeatTimeout is the silence after which a follower stands for election. It waits up to as long
	// again, which spreads the candidates. A copy's promise to a silent primary (1.6 s) usually lasts longer,
	// so this does not delay a failover.
	heartbeatTimeout = 800 * time.Millisecond
	electionTimeout  = 800 * time.Millisecond
	// leaderLease is how long a leader goes on without a majority before it steps down.
	leaderLease = 600 * time.Millisecond
	// commitTimeout, up to twice, is how often an idle leader tells its followers what is committed, though
	// announce already has, and checks whether one lacks an entry.
	commitTimeout = 500 * time.Millisecond
	// A node takes a snapshot when the commands since the last one have snapshotBytes together, or between
	// half of it and all (see makeRoom). Each counts for entryBytes more, so 256 small ones are enough.
	snapshotBytes = 4 << 20
	entryBytes    = 16 << 10
	// keptEntries stay in the log behind a snapshot, for followers that lag. For them fewer would do, because
	// a snapshot is as large as a dozen entries that change copies. But a leader that was cut off must not
	// have appended as many (see fault 697 in the comment of package raftfix).
	keptEntries = 128
)

// Config is the configuration of a Raft node. One Raft is one membership of a node in one cluster. Its id and
// its directory are never used for another. All fields are needed unless they say otherwise.
type Config struct {
	Cluster partition.ClusterID
	// Self is this node's id in the cluster and its Raft server id.
	Self partition.NodeID
	// Incarnation counts the starts of the node under Self. It is the number of this start.
	Incarnation partition.Incarnation
	// Name and Address go into the map with the bootstrap and with PeerUp.
	Name, Address string
	// Level goes with them. It is the feature level of this node's release.
	Level partition.Level
	// Zone goes with them, too. "": the node tells none.
	Zone string
	// Weight goes with them, too: 1 to partition.MaxWeight. 0: the node keeps the one that it has, at first 1.
	Weight int

	// Dir holds Raft's log, vote and snapshot. It is made if it is missing. "" means memory.
	Dir string
	// Bootstrap has the settings of a new cluster that begins with this one node. It is nil for any other
	// node. It is ignored if Dir has a Raft state already.
	Bootstrap *partition.Settings
	// Stamp is the stamp of the first map, with Bootstrap. The new cluster's writes get later stamps.
	Stamp partition.Stamp

	// Streams carries Raft's own traffic. A server's address is its id, in the form of NodeID.String. Close
	// closes Streams, and so all open streams.
	Streams raft.StreamLayer
	// Caller reaches HandleCall of other nodes.
	Caller Caller

	// ReplaceAfter is how long a peer is down before targets are planned without it.
	ReplaceAfter time.Duration
	// Fatal is called when this node cannot go on, because its log cannot be written or read. It should end
	// the process. If it returns, the node applies nothing any more.
	Fatal  func(error)
	Logger *slog.Logger
}

func (cfg *Config) raft() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = serverID(cfg.Self)
	c.HeartbeatTimeout = heartbeatTimeout
	c.ElectionTimeout = electionTimeout
	c.LeaderLeaseTimeout = leaderLease
	c.CommitTimeout = commitTimeout
	c.TrailingLogs = keptEntries
	c.ShutdownOnRemove = false
	c.NoLegacyTelemetry = true
	c.Logger = raftfix.NewLogger(cfg.Logger)
	return c
}

// serverID is a node's name in Raft's configuration, and its address there.
func serverID(n partition.NodeID) raft.ServerID { return raft.ServerID(n.String()) }

// Raft is this node's part in the cluster's Raft group, and its view of the map.
type Raft struct {
	cfg      Config
	recorded *partition.Map // see Recorded
	log      *slog.Logger
	machine  *machine
	store    *raftfix.Store
	raft     *raftfix.Raft

	leaders  notify.Signal // when this node hears of another leader, or its own role changes
	stopping stopping

	// turn has one element while a proposal is under way. It guards number, the number of the last proposal.
	turn   chan struct{}
	number uint64

	ctx       context.Context // ends with Close
	cancel    context.CancelCauseFunc
	observer  *raft.Observer
	observed  chan raft.Observation // buffer of 1, because it only wakes the reader
	running   sync.WaitGroup
	closeOnce sync.Once
	closeErr  error
	// reading is held by Inspect, so that Close does not close the store meanwhile.
	reading sync.RWMutex
	closed  bool
}

// Open starts the node. If Dir has a state, the node goes on from it. Otherwise it starts as the first node
// of a new cluster, or waits until its leader adds it. Errors are ErrLocked, ErrForeign, ErrNewerFormat,
// ErrDamaged, ErrInvalid and errors of the file system.
func Open(cfg Config) (*Raft, error) {
	store, err := cfg.openStore()
	if err != nil {
		return nil, fmt.Errorf("raft store: %w", err)
	}
	return open(cfg, store)
}

func open(cfg Config, store *raftfix.Store) (*Raft, error) {
	record, _ := inspect(store) // Start reports what is damaged
	machine := newMachine(cfg.Self, cfg.Incarnation, cfg.Fatal)
	inner, err := raftfix.Start(cfg.raft(), machine, store, cfg.Streams)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	r := &Raft{
		cfg:      cfg,
		recorded: record.Map,
		log:      cfg.Logger,
		machine:  machine,
		store:    store,
		raft:     inner,
		stopping: stopping{nodes: make(map[partition.NodeID]partition.Incarnation)},
		turn:     make(chan struct{}, 1),
		ctx:      ctx,
		cancel:   cancel,
		observed: make(chan raft.Observation, 1),
	}
	r.observer = raft.NewObserver(r.observed, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.LeaderObservation, raft.RaftState:
			return true
		}
		return false
	})
	r.raft.RegisterObserver(r.observer)
	r.running.Go(r.observe)
	r.running.Go(r.lead)
	r.running.Go(r.checkReachable)
	r.running.Go(r.announce)
	r.running.Go(r.compact)
	return r, nil
}

func (r *Raft) observe() {
	for {
		select {
		case <-r.observed:
			r.leaders.Fire()
		case <-r.ctx.Done():
			return
		}
	}
}

// compact takes a snapshot when the commands since the last one are too large, or too many.
func (r *Raft) compact() {
	for {
		applied := r.machine.applied.Next()
		if r.machine.room.Load() < 0 {
			r.raft.Snapshot() // Raft logs its error
		}
		select {
		case <-applied:
		case <-r.ctx.Done():
			return
		}
	}
}

// Close stops everything that Open started and waits for it. Proposals under way end with ErrClosed. It may
// be called more than once.
func (r *Raft) Close() error {
	r.closeOnce.Do(func() {
		r.cancel(ErrClosed)
		r.raft.DeregisterObserver(r.observer)
		r.closeErr = r.raft.Close()
		r.running.Wait()
		r.reading.Lock()
		defer r.reading.Unlock()
		r.closed = true
		r.closeErr = errors.Join(r.closeErr, r.store.Close())
	})
	return r.closeErr
}

// Map returns the map as this node has applied it, or nil until there is one. It may be older than other
// nodes' maps. Until Up returns it may also be older than the one this node had before it was restarted.
func (r *Raft) Map() *partition.Map { return r.machine.published.Load() }

// Recorded returns the map as this node's log had it when the node started, or nil if there was none. The
// cluster may never have agreed on its last changes. It helps to find a leader.
func (r *Raft) Recorded() *partition.Map { return r.recorded }

// Watch returns a channel that is closed at the next change of the map. Take it before Map.
func (r *Raft) Watch() <-chan struct{} { return r.machine.mapChanged.Next() }

// WaitFor returns the first map that is as wanted. It begins with the present one. An error is ctx's cause,
// or ErrClosed.
func (r *Raft) WaitFor(ctx context.Context, wanted func(*partition.Map) bool) (*partition.Map, error) {
	for {
		changed := r.Watch()
		if m := r.Map(); m != nil && wanted(m) {
			return m, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-r.ctx.Done():
			return nil, ErrClosed
		}
	}
}

// WaitUntil returns nil as soon as holds is true. It calls holds at once, and again whenever the map or the leader has
// changed. It fails like WaitFor.
func (r *Raft) WaitUntil(ctx context.Context, holds func() bool) error {
	for {
		mapChanged, leaderChanged := r.Watch(), r.leaders.Next()
		if holds() {
			return nil
		}
		select {
		case <-mapChanged:
		case <-leaderChanged:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-r.ctx.Done():
			return ErrClosed
		}
	}
}

func (r *Raft) Leader() (partition.NodeID, bool) {
	_, id := r.raft.LeaderWithID()
	if id == "" {
		return 0, false
	}
	n, err := partition.ParseNodeID(string(id))
	return n, err == nil
}

func (r *Raft) isLeader() bool { return r.raft.State() == raft.Leader }

// servers returns Raft's latest configuration, committed or not.
func (r *Raft) servers() []server {
	var servers []server
	for _, s := range r.raft.GetConfiguration().Configuration().Servers {
		if id, err := partition.ParseNodeID(string(s.ID)); err == nil {
			servers = append(servers, server{id, s.Suffrage == raft.Voter})
		}
	}
	return servers
}

// Status is what /dht/raft shows.
type Status struct {
	State        string             `json:"state"` // follower, candidate, leader or shutdown
	Term         uint64             `json:"term"`
	Leader       *partition.NodeID  `json:"leader"` // null if none is known
	Voters       []partition.NodeID `json:"voters"`
	Nonvoters    []partition.NodeID `json:"nonvoters"`
	LastIndex    uint64             `json:"last_index"`
	CommitIndex  uint64             `json:"commit_index"`
	AppliedIndex uint64             `json:"applied_index"`
	// LastContact is the time since the leader was heard, in milliseconds; 0 on the leader, null if never.
	LastContact *int64 `json:"last_contact_ms"`
}

// Status returns the state of this node's Raft, for people.
func (r *Raft) Status() Status {
	s := Status{
		State:        strings.ToLower(r.raft.State().String()),
		Term:         r.raft.CurrentTerm(),
		Voters:       []partition.NodeID{},
		Nonvoters:    []partition.NodeID{},
		LastIndex:    r.raft.LastIndex(),
		CommitIndex:  r.raft.CommitIndex(),
		AppliedIndex: r.raft.AppliedIndex(),
	}
	if leader, ok := r.Leader(); ok {
		s.Leader = &leader
	}
	for _, server := range r.servers() {
		if server.voter {
			s.Voters = append(s.Voters, server.id)
		} else {
			s.Nonvoters = append(s.Nonvoters, server.id)
		}
	}
	if r.isLeader() {
		s.LastContact = new(int64)
	} else if at := r.raft.LastContact(); !at.IsZero() {
		ms := time.Since(at).Milliseconds()
		s.LastContact = &ms
	}
	return s
}

var errBroken = errors.New("an earlier log entry could not be read")

// machine is the raft.FSM. It applies the log to the State and publishes the map. Raft calls ApplyBatch,
// Snapshot and Restore from one goroutine. All other methods may be called from any goroutine.
type machine struct {
	self        partition.NodeID
	incarnation partition.Incarnation
	fatal       func(error)

	published atomic.Pointer[partition.Map] // immutable
	index     atomic.Uint64                 // of the last command applied
	room      atomic.Int64                  // how many bytes of commands may still come before the next snapshot

	mu    sync.Mutex // guards state and own
	state *State
	// own is the result of this node's last command in this incarnation. It is needed when the state does not
	// keep the result, because the node is not a peer any more or was started elsewhere. Its number is 0 if
	// none was applied yet.
	own lastCommand

	mapChanged notify.Signal // at each change of the map
	applied    notify.Signal // after each batch and snapshot

	broken bool // an entry could not be read, so nothing is applied any more; only Raft's goroutine looks at it
}

func newMachine(self partition.NodeID, inc partition.Incarnation, fatal func(error)) *machine {
	m := &machine{self: self, incarnation: inc, fatal: fatal, state: &State{}}
	m.makeRoom()
	return m
}

// makeRoom begins to count the commands after a snapshot. The nodes get different limits, because they would
// otherwise all write their snapshots at the same moment.
func (m *machine) makeRoom() { m.room.Store(snapshotBytes/2 + rand.Int64N(snapshotBytes/2)) }

// Apply implements raft.FSM. The response is not used, see "Outcomes" in the package comment.
func (m *machine) Apply(entry *raft.Log) any { return m.ApplyBatch([]*raft.Log{entry})[0] }

// ApplyBatch implements raft.BatchingFSM. Readers see the map after the batch, so its table is copied once.
func (m *machine) ApplyBatch(entries []*raft.Log) []any {
	m.mu.Lock()
	for _, entry := range entries {
		if m.broken || entry.Type != raft.LogCommand {
			continue
		}
		h, c, client, err := decodeEntry(entry.Data)
		if err != nil {
			// If this node skipped the entry, its maps would differ from the others'.
			m.broken = true
			m.fatal(fmt.Errorf("log entry %d: %w", entry.Index, err))
			continue
		}
		var before []partition.Peer
		if m.state.Map != nil {
			before = slices.Clone(m.state.Map.Peers)
		}
		result := m.state.apply(h, c)
		m.state.record(before, entry.AppendedAt, client)
		m.index.Store(entry.Index)
		m.room.Add(-int64(len(entry.Data) + entryBytes))
		if h.Proposer == m.self && h.Incarnation == m.incarnation && result != ErrVoid {
			m.own = lastCommand{h.Incarnation, h.Number, result}
		}
	}
	m.publishLocked()
	m.mu.Unlock()
	return make([]any, len(entries))
}

// publishLocked shows readers a copy of the map, if it has changed.
func (m *machine) publishLocked() {
	defer m.applied.Fire()
	was, is := m.published.Load(), m.state.Map
	if is == nil || was != nil && was.Version == is.Version {
		return
	}
	next := *is
	next.Peers, next.Table = slices.Clone(is.Peers), slices.Clone(is.Table)
	m.published.Store(&next)
	m.mapChanged.Fire()
}

// outcome returns the result of this node's command with that number, once it or a later one is applied.
func (m *machine) outcome(number uint64) (Refusal, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	last, ok := m.state.Last[m.self]
	if !ok || last.Incarnation != m.incarnation {
		last = m.own
	}
	switch {
	case last.Number < number:
		return 0, false
	case last.Number > number:
		return ErrVoid, true
	}
	return last.Result, true
}

func (m *machine) isGone(id partition.NodeID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.isGone(id)
}

// Snapshot implements raft.FSM. The copy is encoded later, while commands are applied.
func (m *machine) Snapshot() (raft.FSMSnapshot, error) {
	if m.broken {
		return nil, errBroken
	}
	m.makeRoom()
	m.mu.Lock()
	defer m.mu.Unlock()
	return &snapshot{State{
		Map: m.published.Load(), Last: maps.Clone(m.state.Last),
		Barred: slices.Clone(m.state.Barred), Gone: slices.Clone(m.state.Gone), History: m.state.History,
	}}, nil
}

// Restore implements raft.FSM. An error leaves the state as it was.
func (m *machine) Restore(from io.ReadCloser) error {
	if m.broken {
		return errBroken
	}
	s, err := readState(from)
	if err != nil {
		return fmt.Errorf("snapshot: %w", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state = s
	m.publishLocked()
	return nil
}

// snapshot is a state that does not change any more.
type snapshot struct{ State }

func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(seal(&s.State)); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

func (*snapshot) Release() {}
