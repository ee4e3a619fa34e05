package raftfix

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition/logsample"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// Raft wraps raft.Raft, and works around the bugs listed in the package comment.
type Raft struct {
	*raft.Raft
	transport *transport
	lease     time.Duration
	guard     Guard // nil if the state machine does not implement it
	// snapshotLock holds a token while Raft takes a snapshot, or installs one from the leader.
	snapshotLock  chan struct{}
	background    sync.WaitGroup
	abdicatedTerm atomic.Uint64 // the last term in which Abdicate succeeded

	requests    chan raft.RPC             // passes RPCs from Raft.dispatch to Raft.receive
	heartbeats  chan raft.RPC             // queues heartbeats for Raft's main loop; read by Raft.receive
	heartbeatAt atomic.Pointer[time.Time] // when onHeartbeat last responded
	isStuck     atomic.Bool               // the disk is hung; see SetStuck
}

// Guard is an optional interface that lets the state machine reject updates from a leader. Raft does not see a rejected
// RPC, and the leader retries it.
type Guard interface {
	// CheckEntries is called before an AppendEntries RPC that is not a heartbeat. The request has only unapplied entries.
	CheckEntries(request *raft.AppendEntriesRequest) error
	// CheckSnapshot is called before installing a snapshot.
	CheckSnapshot(request *raft.InstallSnapshotRequest, content []byte) error
}

// Start starts a Raft node from the content of the store. The node's address in the configuration is its conf.LocalID;
// the stream layer resolves IDs to network addresses, which may change. Closing the stream layer must also close its
// open streams. ErrCorrupt means that the log and the snapshot are inconsistent.
func Start(conf *raft.Config, machine raft.FSM, store *Store, streams raft.StreamLayer) (*Raft, error) {
	r, err := load(conf, machine, store, streams)
	if err != nil {
		return nil, err
	}

	r.transport.raft.Store(r.Raft)
	r.transport.NetworkTransport.SetHeartbeatHandler(r.onHeartbeat)
	r.background.Go(r.accept)
	r.background.Go(r.receive)
	if err := r.electSoleVoter(conf); err != nil {
		return nil, errors.Join(fmt.Errorf("cannot start raft: %w", err), r.Close())
	}
	r.background.Go(r.backOffElections)
	return r, nil
}

// OpenStopped is like Start, but returns a Raft node that is already closed, and has taken no part in its cluster. Only
// its status can be read.
func OpenStopped(conf *raft.Config, machine raft.FSM, store *Store, streams raft.StreamLayer) (*Raft, error) {
	r, err := load(conf, machine, store, streams)
	if err != nil {
		return nil, err
	}
	return r, r.Close()
}

// load restores a Raft node from the store. The node receives no RPCs yet.
func load(conf *raft.Config, machine raft.FSM, store *Store, streams raft.StreamLayer) (*Raft, error) {
	store.started.Store(false) // a failed read returns an error during startup, and is fatal afterwards
	store.startErr = nil

	started := *conf
	started.HeartbeatTimeout += time.Millisecond // so that electSoleVoter can shorten it
	started.ElectionTimeout += time.Millisecond
	started.SnapshotThreshold = math.MaxUint64 // disables automatic snapshots; see Raft.Snapshot

	r := &Raft{
		transport: newTransport(conf, store, streams), lease: conf.LeaderLeaseTimeout,
		snapshotLock: make(chan struct{}, 1), requests: make(chan raft.RPC), heartbeats: make(chan raft.RPC, 1),
	}
	r.guard, _ = machine.(Guard)
	err := catchPanic(func() error {
		if err := store.dropCovered(); err != nil {
			return err
		}
		if err := store.loadHeld(); err != nil {
			return err
		}
		votes, err := loadBallot(store)
		if err != nil {
			return err
		}
		r.Raft, err = raft.NewRaft(&started, machine, store, votes, store, r.transport)
		return err
	})
	if err != nil && store.startErr != nil {
		err = store.startErr
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("cannot start raft: %w", err), r.transport.Close())
	}

	store.started.Store(true)
	return r, nil
}

// electSoleVoter makes the only voter of a group start an election immediately. Raft rechecks its timer when the
// heartbeat timeout is shortened, so load sets a timeout that is a millisecond too long, and this function corrects it.
// Starting with a very short timeout would not work, because the leader's lease cannot exceed the timeout, and cannot
// be changed later.
func (r *Raft) electSoleVoter(conf *raft.Config) error {
	if !slices.Equal(voters(r.Raft), []raft.ServerID{conf.LocalID}) {
		return nil
	}

	short := r.ReloadableConfig()
	short.HeartbeatTimeout = conf.HeartbeatTimeout
	short.ElectionTimeout = conf.ElectionTimeout
	return r.ReloadConfig(short)
}

// Close stops Raft and waits for it. The store stays open.
func (r *Raft) Close() error {
	stopped := r.Shutdown()
	err := r.transport.Close() // Raft waits for its RPCs in flight, so abort them first
	r.background.Wait()
	r.transport.announcing.Wait()
	return errors.Join(err, stopped.Error())
}

// LastReply returns when the server last replied to this leader, and the server's last log index at that time. Both are
// zero if it has never replied.
func (r *Raft) LastReply(id raft.ServerID) (at time.Time, lastLog uint64) {
	r.transport.mu.Lock()
	defer r.transport.mu.Unlock()
	if f := r.transport.followers[id]; f != nil {
		at, lastLog = f.repliedAt, f.lastLog
	}
	return at, lastLog
}

// Snapshot takes a snapshot and compacts the log. Raft's automatic snapshots are disabled.
//
// Snapshot blocks the installation of snapshots from the leader. If a newer snapshot were installed concurrently, Raft
// would end up with the older snapshot's index.
func (r *Raft) Snapshot() error {
	r.snapshotLock <- struct{}{}
	defer func() { <-r.snapshotLock }()

	// After a failed write to the store, Raft never completes the future. Set its ShutdownCh, as Raft does for some
	// other futures, so that Close ends the wait.
	future := r.Raft.Snapshot()
	reflect.ValueOf(future).Elem().FieldByName("ShutdownCh").Set(reflect.ValueOf(r.transport.closing))
	return future.Error()
}

// HandOver starts a leadership transfer to the server, and does not wait for the result. It does nothing and returns
// false if the server has not responded to an append since the previous transfer to it.
//
// For a transfer, Raft first brings the server's log up to date. If a second transfer starts while that replication is
// waiting for a response, Raft accepts no proposals until the response arrives. If the leader is deposed in the
// meantime, it never accepts proposals again, even when it is re-elected.
func (r *Raft) HandOver(id raft.ServerID) bool {
	r.transport.mu.Lock()
	f := r.transport.followerLocked(id)
	ok := f.appendedAt.After(f.chosenAt)
	if ok {
		f.chosenAt = time.Now()
	}
	r.transport.mu.Unlock()
	if ok {
		r.LeadershipTransferToServer(id, raft.ServerAddress(id))
	}
	return ok
}

// Abdicate tells the server to start an election immediately. Unlike HandOver it does not need Raft's main loop, which
// may be hung in a write. If the server's log is too short to win, its higher term still deposes this node.
//
// A hung node never learns of its successor. Abdicate therefore acts only once per term, so that it does not depose the
// successor too.
func (r *Raft) Abdicate(id raft.ServerID) error {
	t := r.transport
	term := t.store.term.Load()
	if r.abdicatedTerm.Load() == term {
		return nil
	}

	request := raft.TimeoutNowRequest{RPCHeader: t.header()}
	err := retryOnDeadStreams(func() error {
		return t.TimeoutNow(id, raft.ServerAddress(id), &request, new(raft.TimeoutNowResponse))
	})
	if err == nil {
		r.abdicatedTerm.Store(term)
	}
	return err
}

// pruneInterval is how often this node forgets the servers that have left the configuration.
const pruneInterval = 5 * time.Second

var errBadSnapshotSize = errors.New("the snapshot is incomplete or too large")

// accept takes inbound RPCs until Close. Each gets a goroutine, so that a pre-vote request never queues behind an RPC
// that waits for Raft's main loop. A stream has one RPC at a time, so its RPCs stay in order.
func (r *Raft) accept() {
	for {
		select {
		case rpc := <-r.transport.NetworkTransport.Consumer():
			r.background.Go(func() { r.dispatch(rpc) })
		case <-r.transport.closing:
			return
		}
	}
}

func (r *Raft) dispatch(rpc raft.RPC) {
	if c, ok := rpc.Command.(*raft.RequestPreVoteRequest); ok {
		r.answerPreVote(rpc, c)
		return
	}

	select {
	case r.requests <- rpc:
	case <-r.transport.closing:
	}
}

// receive passes the other RPCs to Raft one by one until Close, and alters those that Raft would handle wrongly. It also
// prunes the servers that have left.
func (r *Raft) receive() {
	prune := time.NewTicker(pruneInterval)
	defer prune.Stop()

	for {
		select {
		case <-prune.C:
			r.transport.pruneFollowers(r.GetConfiguration().Configuration().Servers)
		case rpc := <-r.requests:
			r.handle(rpc)
		case rpc := <-r.heartbeats:
			r.handle(rpc)
		case <-r.transport.closing:
			return
		}
	}
}

func (r *Raft) handle(rpc raft.RPC) {
	if err := checkTermAndIndex(rpc.Command); err != nil {
		rpc.Respond(nil, err)
		return
	}

	switch c := rpc.Command.(type) {
	case *raft.InstallSnapshotRequest:
		r.background.Go(func() { r.install(rpc, c) })
		return
	case *raft.AppendEntriesRequest:
		trimApplied(c, r.AppliedIndex())
		if r.guard != nil && !isHeartbeat(c) {
			if err := r.guard.CheckEntries(c); err != nil {
				rpc.Respond(nil, err)
				return
			}
		}
	case *raft.RequestVoteRequest:
		r.prepareVote(c)
	}
	r.deliver(rpc)
}

// maxTermOrIndex is above any real term or index. After the term math.MaxUint64 there could be no election.
const maxTermOrIndex = 1 << 62

var errTermOrIndex = errors.New("the Raft term or index is out of range")

// checkTermAndIndex rejects a request or response with an impossible term or index.
func checkTermAndIndex(message any) error {
	var highest uint64
	switch m := message.(type) {
	case *raft.AppendEntriesRequest:
		highest = m.Term
		for _, e := range m.Entries {
			highest = max(highest, e.Term, e.Index)
		}
	case *raft.InstallSnapshotRequest:
		highest = max(m.Term, m.LastLogTerm, m.LastLogIndex, m.ConfigurationIndex)
	case *raft.RequestVoteRequest:
		highest = m.Term
	case *raft.RequestPreVoteRequest:
		highest = m.Term
	case *raft.RequestVoteResponse:
		highest = m.Term
	case *raft.RequestPreVoteResponse:
		highest = m.Term
	}

	if highest > maxTermOrIndex {
		return fmt.Errorf("%w: %d", errTermOrIndex, highest)
	}
	return nil
}

func (r *Raft) deliver(rpc raft.RPC) {
	select {
	case r.transport.incoming <- rpc:
	case <-r.transport.closing:
	}
}

// install passes a snapshot to Raft once it has arrived completely, unless it is stale or the Guard rejects it. A stale
// snapshot can arrive on a stalled stream, after the leader has resent the snapshot and later entries on another
// stream.
func (r *Raft) install(rpc raft.RPC, c *raft.InstallSnapshotRequest) {
	if c.Size > maxSnapshotSize {
		rpc.Respond(nil, fmt.Errorf("%w: %d bytes", errBadSnapshotSize, c.Size))
		return
	}

	var content bytes.Buffer
	n, err := content.ReadFrom(rpc.Reader)
	if err == nil && n != c.Size {
		err = fmt.Errorf("%w: %d of %d bytes", errBadSnapshotSize, n, c.Size)
	}
	if err == nil && r.guard != nil {
		err = r.guard.CheckSnapshot(c, content.Bytes())
	}
	if err != nil {
		rpc.Respond(nil, err)
		return
	}

	r.snapshotLock <- struct{}{}
	defer func() { <-r.snapshotLock }()
	if r.AppliedIndex() >= c.LastLogIndex {
		rpc.Respond(&raft.InstallSnapshotResponse{Term: r.transport.store.term.Load(), Success: true}, nil)
		return
	}

	respCh := make(chan raft.RPCResponse, 1)
	r.deliver(raft.RPC{Command: c, Reader: &content, RespChan: respCh})
	select {
	case v := <-respCh:
		rpc.RespChan <- v
	case <-r.transport.closing:
	}
}

// trimApplied removes from a request the entries that this node has applied. They were committed, so every leader has
// the same ones. Raft would look them up, although a snapshot may have replaced them.
func trimApplied(c *raft.AppendEntriesRequest, applied uint64) {
	if c.PrevLogEntry > applied {
		return
	}
	c.PrevLogEntry, c.PrevLogTerm = 0, 0 // skips the consistency check
	for len(c.Entries) > 0 && c.Entries[0].Index <= applied {
		c.Entries = c.Entries[1:]
	}
}

// prepareVote alters a vote request so that Raft does not reject it because of a stale configuration (see anyVoter), or
// a leader whose lease has expired (see leaderLeaseExpired).
func (r *Raft) prepareVote(c *raft.RequestVoteRequest) {
	c.ID = nil
	if r.leaderLeaseExpired() {
		c.LeadershipTransfer = true
	}
}

// preparePreVote alters a pre-vote request so that Raft does not reject it because of a stale configuration (see
// anyVoter), or a leader whose lease has expired (see leaderLeaseExpired).
func (r *Raft) preparePreVote(c *raft.RequestPreVoteRequest) {
	c.ID = r.anyVoter()
	if leader, _ := r.LeaderWithID(); leader != "" && r.leaderLeaseExpired() {
		c.Addr = []byte(leader)
	}
}

// anyVoter returns the ID of an arbitrary voter, to replace the candidate's ID in a pre-vote request, where an ID is
// required.
//
// Raft rejects a candidate that is not a voter in this node's configuration, even if that configuration is stale. If
// some nodes have missed configuration changes, no leader may ever be elected. Voting is safe without the check
// (Ongaro, 2014, section 4.2.2). A removed node cannot disrupt the others: it gets no pre-vote while there is a leader,
// and otherwise loses because its log lacks the entry that removed it.
func (r *Raft) anyVoter() []byte {
	if ids := voters(r.Raft); len(ids) > 0 {
		return []byte(ids[0])
	}
	return nil
}

// leaderLeaseExpired reports whether this node has not heard from its leader for as long as the leader's lease. If that
// holds for a quorum, the leader has lost its lease and steps down.
//
// Raft refuses its vote as long as it follows a leader, and stops following only when its own timeout expires, after up
// to twice HeartbeatTimeout. If two of five voters are dead, a candidate needs all the others, so it waits for the last
// of them, up to 2.4 s. With leaderLeaseExpired the first candidate is elected at once (Ongaro, 2014, section 4.2.3).
// To get Raft's vote, we alter the requests: a pre-vote seems to come from the leader itself, and a vote seems to be
// part of a leadership transfer.
func (r *Raft) leaderLeaseExpired() bool {
	return r.State() != raft.Leader && time.Since(r.LastContact()) >= r.lease
}

// logRepeatInterval rate-limits each of Raft's log messages. Repeats within the interval are logged at Debug. A peer
// that is down causes two messages a second.
const logRepeatInterval = 30 * time.Second

// logger is an hclog.Logger that writes to slog. Raft's errors become warnings, because fatal errors go through
// Store.fatal instead. Raft's warnings and information, and errors about unreachable peers, are logged at Debug.
type logger struct {
	hclog.Logger // a null logger, so methods that are not overridden do nothing
	out          *slog.Logger
	repeats      *logsample.Limiter[string] // keyed by message text
}

// NewLogger returns a logger for raft.Config that writes to slog.
func NewLogger(to *slog.Logger) hclog.Logger {
	return &logger{Logger: hclog.NewNullLogger(), out: to, repeats: new(logsample.Limiter[string])}
}

var levels = map[hclog.Level]slog.Level{
	hclog.Error: slog.LevelWarn, hclog.Warn: slog.LevelDebug, hclog.Info: slog.LevelDebug,
}

func (l *logger) Log(level hclog.Level, msg string, args ...any) {
	to, ok := levels[level]
	if !ok {
		return
	}

	isAboutPeer := slices.Contains(args, any("peer")) || slices.Contains(args, any("target"))
	isCompacted := msg == "failed to get log" && slices.Contains(args, any(raft.ErrLogNotFound)) // Raft sends a snapshot instead
	if isAboutPeer || isCompacted || !l.repeats.Allow(msg, logRepeatInterval) {
		to = slog.LevelDebug
	}
	if !l.out.Enabled(context.Background(), to) {
		return
	}

	for i, v := range args {
		switch v := v.(type) {
		case error:
			if errors.Is(v, net.ErrClosed) || errors.Is(v, raft.ErrTransportShutdown) {
				return // this node is shutting down
			}
		case hclog.Format:
			if len(v) > 0 {
				args[i] = fmt.Sprintf(fmt.Sprint(v[0]), v[1:]...)
			}
		}
	}

	l.out.Log(context.Background(), to, "raft: "+msg, args...)
}

func (l *logger) Info(msg string, args ...any)  { l.Log(hclog.Info, msg, args...) }
func (l *logger) Warn(msg string, args ...any)  { l.Log(hclog.Warn, msg, args...) }
func (l *logger) Error(msg string, args ...any) { l.Log(hclog.Error, msg, args...) }

func (l *logger) With(args ...any) hclog.Logger {
	return &logger{l.Logger, l.out.With(args...), l.repeats}
}
func (l *logger) Named(string) hclog.Logger      { return l }
func (l *logger) ResetNamed(string) hclog.Logger { return l }
