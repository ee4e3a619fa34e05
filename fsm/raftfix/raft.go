package raftfix

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// Raft is a raft.Raft without the faults in the package comment.
type Raft struct {
	*raft.Raft
	transport *transport
	lease     time.Duration
	// snapshotLock has one element while Raft takes a snapshot, or installs one of the leader.
	snapshotLock chan struct{}
	receiving    sync.WaitGroup
}

// Start starts a Raft node with the content of the store. The node's address in the configuration is its
// conf.LocalID. Only streams knows where the node really listens, which may change. Closing streams must also
// close the open ones. ErrDamaged means that log and snapshot do not fit together.
func Start(conf *raft.Config, machine raft.FSM, store *Store, streams raft.StreamLayer) (*Raft, error) {
	store.started.Store(false) // what cannot be read is an error here, and fatal later
	store.startErr = nil
	started := *conf
	started.HeartbeatTimeout += time.Millisecond // see electSoleVoter
	started.ElectionTimeout += time.Millisecond
	started.SnapshotThreshold = math.MaxUint64 // see Snapshot
	r := &Raft{transport: newTransport(conf, store, streams), lease: conf.LeaderLeaseTimeout, snapshotLock: make(chan struct{}, 1)}
	err := catchPanic(func() (err error) {
		if err = store.dropCovered(); err == nil {
			r.Raft, err = raft.NewRaft(&started, machine, store, store, store, r.transport)
		}
		return err
	})
	if err != nil && store.startErr != nil {
		err = store.startErr
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start raft: %w", err), r.transport.Close())
	}
	store.started.Store(true)
	r.transport.raft.Store(r.Raft)
	r.receiving.Go(r.receive)
	if err := r.electSoleVoter(conf); err != nil {
		return nil, errors.Join(fmt.Errorf("start raft: %w", err), r.Close())
	}
	return r, nil
}

// electSoleVoter makes the only voter of a group stand for election at once. Otherwise Raft would wait for a
// time-out to pass. Raft checks again when the time-out is shortened, so the node is started with one that is
// longer by a millisecond. (A short time-out from the beginning would not work, because the leader's lease
// cannot be longer than it, nor be changed later.)
func (r *Raft) electSoleVoter(conf *raft.Config) error {
	if !slices.Equal(voters(r.Raft), []raft.ServerID{conf.LocalID}) {
		return nil
	}
	short := r.ReloadableConfig()
	short.HeartbeatTimeout, short.ElectionTimeout = conf.HeartbeatTimeout, conf.ElectionTimeout
	return r.ReloadConfig(short)
}

// Close stops Raft and waits for it. The store stays open.
func (r *Raft) Close() error {
	stopped := r.Shutdown()
	err := r.transport.Close() // Raft waits for its calls under way, so they are broken off first
	r.receiving.Wait()
	return errors.Join(err, stopped.Error())
}

// LastReply returns when the server last replied to this node as leader, or zero if it never did. It also
// returns the index of the last entry that the server had in its log then.
func (r *Raft) LastReply(id raft.ServerID) (at time.Time, lastLog uint64) {
	r.transport.mu.Lock()
	defer r.transport.mu.Unlock()
	if f := r.transport.followers[id]; f != nil {
		at, lastLog = f.repliedAt, f.lastLog
	}
	return at, lastLog
}

// Snapshot takes a snapshot, and cuts the log. Raft does this only when it is asked.
//
// Meanwhile no snapshot of the leader is installed. If a newer one came in between, Raft would take itself to
// be where the older one ends.
func (r *Raft) Snapshot() error {
	r.snapshotLock <- struct{}{}
	defer func() { <-r.snapshotLock }()
	done := make(chan error, 1)
	go func() { done <- r.Raft.Snapshot().Error() }()
	select {
	case err := <-done:
		return err
	case <-r.transport.closing: // after a failed write of the store, Raft never answers
		return raft.ErrRaftShutdown
	}
}

// HandOver asks Raft to hand the leadership over to the server, and does not wait for the result. False means
// that nothing was done, because the server has taken no entry since it was last chosen.
//
// To hand over, Raft first brings the server's log up to date by replication. If Raft is asked a second time
// while the replication still waits for an answer, it takes no proposals before the answer comes. If it was
// deposed meanwhile, it never takes any again, in whatever term it leads.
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

// pruneInterval is how often this node forgets the servers that have left the configuration.
const pruneInterval = 5 * time.Second

var errBadSnapshotSize = errors.New("the snapshot is not whole or too large")

// receive passes the other nodes' calls to Raft, until Close. It alters those that Raft would judge wrongly.
// It also forgets servers that have left.
func (r *Raft) receive() {
	var installing sync.WaitGroup
	defer installing.Wait()
	prune := time.NewTicker(pruneInterval)
	defer prune.Stop()
	for {
		select {
		case <-prune.C:
			r.transport.pruneFollowers(r.GetConfiguration().Configuration().Servers)
		case rpc := <-r.transport.NetworkTransport.Consumer():
			if err := checkTermAndIndex(rpc.Command); err != nil {
				rpc.Respond(nil, err)
				continue
			}
			switch c := rpc.Command.(type) {
			case *raft.InstallSnapshotRequest:
				installing.Go(func() { r.install(rpc, c) })
				continue
			case *raft.AppendEntriesRequest:
				trimApplied(c, r.AppliedIndex())
			case *raft.RequestVoteRequest:
				r.prepareVote(c)
			case *raft.RequestPreVoteRequest:
				r.preparePreVote(c)
			}
			r.deliver(rpc)
		case <-r.transport.closing:
			return
		}
	}
}

// maxTermOrIndex is higher than terms and indexes can get. After the highest term of all, there is no election.
const maxTermOrIndex = 1 << 62

var errTermOrIndex = errors.New("there is no such term or index")

// checkTermAndIndex refuses a call or an answer with an impossible term or index.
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

// install passes a snapshot to Raft once it has arrived completely, and only if it is new. An old one is the
// late rest of a stream, after the leader has sent it again by another stream, and entries after it.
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

// trimApplied removes from a leader's call the entries that this node has applied. They were committed, so every
// leader has the same ones. Raft would look them up, though a snapshot may have replaced them.
func trimApplied(c *raft.AppendEntriesRequest, applied uint64) {
	if c.PrevLogEntry > applied {
		return
	}
	c.PrevLogEntry, c.PrevLogTerm = 0, 0 // compared with nothing
	for len(c.Entries) > 0 && c.Entries[0].Index <= applied {
		c.Entries = c.Entries[1:]
	}
}

// prepareVote removes the candidate's id from a call for a vote (see anyVoter).
func (r *Raft) prepareVote(c *raft.RequestVoteRequest) {
	c.ID = nil
	if r.leaderLeaseExpired() {
		c.LeadershipTransfer = true
	}
}

// preparePreVote alters the call for a pre-vote, which a candidate makes first.
func (r *Raft) preparePreVote(c *raft.RequestPreVoteRequest) {
	c.ID = r.anyVoter()
	if leader, _ := r.LeaderWithID(); leader != "" && r.leaderLeaseExpired() {
		c.Addr = []byte(leader)
	}
}

// anyVoter returns a voter's id. It replaces the candidate's id in a call for a pre-vote, which must have
// one.
//
// Raft uses the id to refuse its vote to a candidate that does not vote in this node's configuration, even if
// that configuration is old. After changes of the configuration that some nodes have not heard of, it might
// be impossible to elect a leader. A vote is safe without that check (Ongaro, 2014, section 4.2.2). A removed
// node does not disturb the others. It gets no pre-vote as long as there is a leader, and after that it lacks
// the entry which removed it.
func (r *Raft) anyVoter() []byte {
	if ids := voters(r.Raft); len(ids) > 0 {
		return []byte(ids[0])
	}
	return nil
}

// leaderLeaseExpired reports whether this node has not heard its leader for as long as the leader's lease. If a
// majority has not, the leader has lost its lease and steps down.
//
// Raft refuses its vote as long as it follows a leader. It stops following only when its own time-out, of up
// to twice HeartbeatTimeout, finds the leader silent. If two of five voters are dead, a candidate needs all
// others, so the last of them to notice decides. That took up to 2.4 s. With leaderLeaseExpired the first
// candidate is elected at once (Ongaro, 2014, section 4.2.3). To get Raft's vote, we alter the calls: a
// pre-vote seems to be for the leader itself, and a vote for a node to which it hands over.
func (r *Raft) leaderLeaseExpired() bool {
	return r.State() != raft.Leader && time.Since(r.LastContact()) >= r.lease
}

// logRepeatInterval is how often the same message of Raft's is logged at its own level. In between it is logged at
// Debug. A peer that is down causes two messages a second.
const logRepeatInterval = 30 * time.Second

// logger is an hclog.Logger that writes to slog. Operators see only what is an error to Raft, and see it as a
// warning. Errors that this node cannot survive come through the Store's fatal. A peer that does not answer
// is not an error of this node.
type logger struct {
	hclog.Logger // a null logger, so methods that are not overridden do nothing
	out          *slog.Logger
	lastLogged   *sync.Map // text of a message -> time.Time; Raft's texts are constants, so few
}

func NewLogger(to *slog.Logger) hclog.Logger {
	return &logger{Logger: hclog.NewNullLogger(), out: to, lastLogged: new(sync.Map)}
}

var levels = map[hclog.Level]slog.Level{
	hclog.Error: slog.LevelWarn, hclog.Warn: slog.LevelDebug, hclog.Info: slog.LevelDebug,
}

func (l *logger) Log(level hclog.Level, msg string, args ...any) {
	to, ok := levels[level]
	if !ok {
		return
	}
	if slices.Contains(args, any("peer")) || slices.Contains(args, any("target")) {
		to = slog.LevelDebug
	} else if last, ok := l.lastLogged.Load(msg); ok && time.Since(last.(time.Time)) < logRepeatInterval {
		to = slog.LevelDebug
	} else {
		l.lastLogged.Store(msg, time.Now())
	}
	if !l.out.Enabled(context.Background(), to) {
		return
	}
	for i, v := range args {
		switch v := v.(type) {
		case error:
			if errors.Is(v, net.ErrClosed) || errors.Is(v, raft.ErrTransportShutdown) {
				return // this node stops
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
	return &logger{l.Logger, l.out.With(args...), l.lastLogged}
}
func (l *logger) Named(string) hclog.Logger      { return l }
func (l *logger) ResetNamed(string) hclog.Logger { return l }
