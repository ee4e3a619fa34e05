package raftfix

import (
	"cmp"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

const (
	rpcTimeout = 3 * time.Second
	// pooledStreams is how many idle streams to one node are kept.
	pooledStreams = 2
	// rpcsInFlight is 1 because with more, Raft pipelines its appends.
	rpcsInFlight = 1
	// replyTimeout is how long replication to an unreachable node waits for any reply from it, before it reports a
	// failure to Raft. After a dozen failures Raft backs off for up to 10 s, and does not notice when the node returns.
	// With one failure every 30 s, it takes minutes to get there.
	replyTimeout = 30 * time.Second
)

// errDeposed means that this node's Raft has seen a later term than that of the request.
var errDeposed = errors.New("deposed meanwhile")

// transport is Raft's NetworkTransport, with checks on outbound RPCs. Raft.receive checks the inbound ones.
type transport struct {
	*raft.NetworkTransport // for inbound RPCs
	newClient              func() *raft.NetworkTransport

	self             raft.ServerAddress
	store            *Store
	nonvoterInterval time.Duration             // see throttleHeartbeat
	raft             atomic.Pointer[raft.Raft] // nil until it has started
	incoming         chan raft.RPC             // Raft's Consumer
	campaigns        chan uint64               // the terms in which this node asks for votes: see Raft.backOffElections
	closing          chan struct{}             // closed by Close
	announcing       sync.WaitGroup
	firstElection    firstElection

	mu        sync.Mutex // guards followers
	followers map[raft.ServerID]*follower
}

// follower is what this node, as leader, knows of another server, and its client for that server. Raft also knows the
// first two fields, but does not expose them.
type follower struct {
	repliedAt  time.Time
	lastLog    uint64        // its last index, from that reply
	replied    chan struct{} // closed at the next reply
	appendedAt time.Time     // its last reply to an append that was no heartbeat
	chosenAt   time.Time     // see Raft.HandOver
	// announcement has the last entry that the server has accepted, and the last commit index that it was sent.
	announcement raft.AppendEntriesRequest
	// client is for RPCs to this server alone. A NetworkTransport keeps idle streams to every server that it has
	// called, and can only close all of them at once.
	client *raft.NetworkTransport
}

// dialOnlyLayer is a StreamLayer that accepts nothing. Closing it does not close the layer that it wraps.
type dialOnlyLayer struct {
	raft.StreamLayer
	closed chan struct{}
}

func (d dialOnlyLayer) Accept() (net.Conn, error) {
	<-d.closed
	return nil, net.ErrClosed
}

func (d dialOnlyLayer) Close() error {
	close(d.closed)
	return nil
}

func newTransport(conf *raft.Config, store *Store, streams raft.StreamLayer) *transport {
	newNetworkTransport := func(streams raft.StreamLayer) *raft.NetworkTransport {
		return raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: streams, MaxPool: pooledStreams, Timeout: rpcTimeout, Logger: conf.Logger,
			MaxRPCsInFlight: rpcsInFlight,
		})
	}
	return &transport{
		NetworkTransport: newNetworkTransport(streams),
		newClient:        func() *raft.NetworkTransport { return newNetworkTransport(dialOnlyLayer{streams, make(chan struct{})}) },

		self:             raft.ServerAddress(conf.LocalID),
		store:            store,
		nonvoterInterval: conf.LeaderLeaseTimeout / 2,
		incoming:         make(chan raft.RPC),
		campaigns:        make(chan uint64),
		closing:          make(chan struct{}),
		followers:        make(map[raft.ServerID]*follower),
	}
}

// Close implements raft.WithClose. It may be called more than once.
func (t *transport) Close() error {
	t.mu.Lock()
	select {
	case <-t.closing:
	default:
		close(t.closing)
	}
	t.mu.Unlock()
	t.pruneFollowers(nil)
	t.NetworkTransport.CloseStreams()
	return t.NetworkTransport.Close()
}

// pruneFollowers forgets all servers except these, and closes the streams to the others, which fails their RPCs in
// flight. Raft may go on calling a removed server for a moment, so this has to be repeated.
func (t *transport) pruneFollowers(servers []raft.Server) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, f := range t.followers {
		if !slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == id }) {
			delete(t.followers, id)
			close(f.replied)
			f.client.Close() // first, so that it does not pool a stream that an RPC returns
			f.client.CloseStreams()
		}
	}
}

func (t *transport) LocalAddr() raft.ServerAddress { return t.self }

func (t *transport) Consumer() <-chan raft.RPC { return t.incoming }

func (t *transport) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(t.self), Addr: []byte(t.self)}
}

// SetHeartbeatHandler does nothing, so heartbeats reach Raft through Consumer, like all other RPCs.
func (t *transport) SetHeartbeatHandler(func(raft.RPC)) {}

// AppendEntries does not send the entries of a deposed leader, because its successor's may be among them. The term
// rises before Raft replaces an entry. So if the term is unchanged after the entries were read, all are the leader's
// own. A failed heartbeat returns at once. Any other append is retried when the server next replies.
func (t *transport) AppendEntries(id raft.ServerID, target raft.ServerAddress,
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	heartbeat := isHeartbeat(args)
	if heartbeat && t.canThrottle(id) {
		t.throttleHeartbeat(id)
	}
	if t.store.term.Load() != args.Term {
		return errDeposed
	}

	limitCommit(args)
	err := t.client(id).AppendEntries(id, target, args, resp)
	if err != nil && !heartbeat && t.awaitReply(id) {
		err = t.client(id).AppendEntries(id, target, args, resp)
	}
	if err == nil {
		t.recordReply(id, resp.LastLog, heartbeat)
	}
	if err == nil && !heartbeat && resp.Success {
		t.recordMatch(id, *args)
	}
	return err
}

// voters returns the voters in Raft's latest configuration.
func voters(r *raft.Raft) (ids []raft.ServerID) {
	for _, s := range r.GetConfiguration().Configuration().Servers {
		if s.Suffrage == raft.Voter {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// canThrottle reports whether the leader keeps its lease without the server. A sole voter throttles nothing, because it
// needs the next voter from the first moment on.
func (t *transport) canThrottle(id raft.ServerID) bool {
	r := t.raft.Load()
	if r == nil {
		return false
	}
	ids := voters(r)
	return len(ids) > 1 && !slices.Contains(ids, id)
}

// throttleHeartbeat delays a heartbeat until half the leader's lease has passed since the server's last reply.
//
// Raft sends each server a heartbeat about every tenth of HeartbeatTimeout. The leader needs that many only for voters.
// A non-voter merely has to hear from its leader within HeartbeatTimeout, or it forgets who leads. An unreachable
// server gets all heartbeats, so the leader notices at once when it is back.
func (t *transport) throttleHeartbeat(id raft.ServerID) {
	for {
		t.mu.Lock()
		remaining := t.nonvoterInterval - time.Since(t.followerLocked(id).repliedAt)
		t.mu.Unlock()
		if remaining <= 0 {
			return
		}

		select {
		case <-time.After(remaining):
		case <-t.closing:
			return
		}
	}
}

// isHeartbeat distinguishes Raft's heartbeats from its other appends, as Raft's own transport does.
func isHeartbeat(args *raft.AppendEntriesRequest) bool {
	return args.PrevLogEntry == 0 && args.PrevLogTerm == 0 && len(args.Entries) == 0 && args.LeaderCommitIndex == 0
}

// limitCommit makes a follower commit only the entries that it shares with the leader after this RPC (Ongaro and
// Ousterhout, 2014, figure 2: "index of last new entry"). Raft's follower uses the end of its log instead, which may
// come from another leader.
func limitCommit(args *raft.AppendEntriesRequest) {
	args.LeaderCommitIndex = min(args.LeaderCommitIndex, args.PrevLogEntry+uint64(len(args.Entries)))
}

// followerLocked returns the state of a server, and adds it if it is new.
func (t *transport) followerLocked(id raft.ServerID) *follower {
	f := t.followers[id]
	if f == nil {
		f = &follower{replied: make(chan struct{}), client: t.newClient()}
		select {
		case <-t.closing:
			f.client.Close() // so that an RPC during shutdown fails
		default:
			t.followers[id] = f
		}
	}
	return f
}

func (t *transport) client(id raft.ServerID) *raft.NetworkTransport {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.followerLocked(id).client
}

func (t *transport) recordReply(id raft.ServerID, lastLog uint64, heartbeat bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	f := t.followerLocked(id)
	f.repliedAt = time.Now()
	f.lastLog = lastLog
	if !heartbeat {
		f.appendedAt = f.repliedAt
	}

	close(f.replied)
	f.replied = make(chan struct{})
}

// awaitReply waits until the server replies to anything, for example to a heartbeat. It returns false if the
// server has not replied in time, or has left.
func (t *transport) awaitReply(id raft.ServerID) bool {
	t.mu.Lock()
	replied := t.followerLocked(id).replied
	t.mu.Unlock()

	timer := time.NewTimer(replyTimeout)
	defer timer.Stop()
	select {
	case <-replied:
		t.mu.Lock()
		defer t.mu.Unlock()
		return t.followers[id] != nil
	case <-timer.C:
	case <-t.closing:
	}
	return false
}

func (t *transport) RequestVote(id raft.ServerID, target raft.ServerAddress,
	args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	select {
	case t.campaigns <- args.Term:
	case <-t.closing:
	}

	var err error
	for range voteAttempts {
		start := time.Now()
		err = retryOnDeadStreams(func() error { return t.client(id).RequestVote(id, target, args, resp) })
		if err == nil || time.Since(start) < rpcTimeout || !t.isCandidateIn(args.Term) {
			break
		}
	}
	return cmp.Or(err, checkTermAndIndex(resp))
}

func (t *transport) isCandidateIn(term uint64) bool {
	r := t.raft.Load()
	return r != nil && r.State() == raft.Candidate && t.store.term.Load() == term
}

func (t *transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress,
	args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	round := t.firstElection.roundOf(t.raft.Load(), args)
	err := retryOnDeadStreams(func() error { return t.client(id).RequestPreVote(id, target, args, resp) })
	if round != nil {
		t.firstElection.record(round, err == nil && !resp.Granted)
		resp.Granted = resp.Granted && !t.firstElection.awaitVeto(round)
	}
	return cmp.Or(err, checkTermAndIndex(resp))
}

func (t *transport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress,
	args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, content io.Reader) error {
	return t.client(id).InstallSnapshot(id, target, args, resp, content)
}

func (t *transport) TimeoutNow(id raft.ServerID, target raft.ServerAddress,
	args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return t.client(id).TimeoutNow(id, target, args, resp)
}

// retryOnDeadStreams retries a vote request until it is past all pooled streams. Each may have died while idle, and
// each failure discards one. It stops after a slow failure, which means that the node is unreachable.
func retryOnDeadStreams(call func() error) error {
	start := time.Now()
	err := call()
	for i := 0; i < pooledStreams && err != nil && time.Since(start) < rpcTimeout/10; i++ {
		err = call()
	}
	return err
}
