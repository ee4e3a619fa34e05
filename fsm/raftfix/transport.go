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
	// rpcsInFlight is 1 to disable Raft's append pipelining, which can deadlock.
	rpcsInFlight = 1
	// replyTimeout is how long a failed append waits for any reply from the node before it reports the failure to Raft.
	// After a dozen failures, Raft backs off for up to 10 s, and is slow to notice the node's return. Reporting only
	// one failure every 30 s postpones that backoff by minutes.
	replyTimeout = 30 * time.Second
)

// errDeposed means that this node's Raft has seen a later term than that of the request.
var errDeposed = errors.New("this node is no longer the Raft leader")

// transport is Raft's NetworkTransport, with checks on outbound RPCs. Raft.accept takes the inbound ones.
type transport struct {
	*raft.NetworkTransport // for inbound RPCs
	newClient              func() *raft.NetworkTransport

	self             raft.ServerAddress
	store            *Store
	nonvoterInterval time.Duration             // the heartbeat interval for non-voters
	raft             atomic.Pointer[raft.Raft] // nil until Raft has started
	incoming         chan raft.RPC             // inbound RPCs, which Raft reads through Consumer
	campaigns        chan uint64               // the terms in which this node asks for votes: see Raft.backOffElections
	closing          chan struct{}
	announcing       sync.WaitGroup
	firstElection    firstElection

	mu        sync.Mutex // guards followers
	followers map[raft.ServerID]*follower
}

// follower holds the leader's replication state and RPC client for another server. Raft also tracks repliedAt and
// lastLog, but does not expose them.
type follower struct {
	repliedAt  time.Time
	lastLog    uint64        // the server's last log index at repliedAt
	replied    chan struct{} // closed at the next reply
	appendedAt time.Time     // when the server last replied to an append other than a heartbeat
	chosenAt   time.Time     // when Raft.HandOver last chose the server
	// announcement is the empty append that announces commits. It names the last entry that the server accepted, and
	// the last commit index sent to the server.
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

// pruneFollowers forgets every follower that is not in servers and closes its streams, which fails its RPCs in flight.
// It must be called periodically, because Raft may briefly keep calling a removed server.
func (t *transport) pruneFollowers(servers []raft.Server) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, f := range t.followers {
		if !slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == id }) {
			delete(t.followers, id)
			close(f.replied)
			f.client.Close() // close first, so that a finishing RPC cannot return its stream to the pool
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

// AppendEntries implements raft.Transport. A failed heartbeat returns immediately, and any other failed append is
// retried when the server next replies.
//
// A deposed leader sends nothing, because the request may include entries that its successor wrote. Checking the term
// here is enough: Raft raises its term before it replaces an entry, and has already read the request's entries.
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

// canThrottle reports whether heartbeats to the server may be delayed, because the leader's lease does not depend on
// it. A sole voter never throttles, because its lease depends on a second voter as soon as one is promoted.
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
	r := t.raft.Load()
	if r == nil {
		return raft.ErrTransportShutdown // Raft is only being loaded, and must not campaign
	}

	err := t.firstElection.requestPreVote(r, id, args, resp, func() error {
		return retryOnDeadStreams(func() error { return t.client(id).RequestPreVote(id, target, args, resp) })
	})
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

// retryOnDeadStreams retries a failed RPC once for each pooled stream. Pooled streams may have died while idle, and
// each failure discards one of them. A slow failure is not retried, because it means that the node is unreachable.
func retryOnDeadStreams(call func() error) error {
	start := time.Now()
	err := call()
	for i := 0; i < pooledStreams && err != nil && time.Since(start) < rpcTimeout/10; i++ {
		err = call()
	}
	return err
}
