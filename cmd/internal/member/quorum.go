package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Quorum loss
//
// The cluster can decide something, such as who becomes primary in place of a dead node, only while it has a Raft
// leader. A leader needs a quorum: more than half of the voters. A node goes through these states (Quorum.watch,
// with the timeouts of health.QuorumDetector):
//
//	state      condition                                        a request that needs Raft
//	led        a leader is known                                proceeds
//	electing   no leader is known                               waits: an election takes a second or two
//	lost       that has lasted for ElectionTimeout, and too     fails at once, and names the nodes that are missing
//	           few voters respond
//	cut off    the same, but the voters run and refuse          fails at once, and says where to look
//	           this node; or that has lasted for CutOffTimeout,
//	           though enough voters respond
//
// The cluster continues without a node that is cut off. There are two causes:
//
//   - The leader cannot reach the node, while others can: a connection is broken, or --advertise is wrong.
//   - Another process runs on a copy of the node's data directory. The cluster keeps using the first process.
//
// A node without a quorum keeps serving the partitions whose in-sync replicas all respond, because their primaries
// need no decision. But it reports that it is not ready.

// rollCallInterval is how often a node without a leader runs a roll call, which checks which peers respond.
const rollCallInterval = time.Second

// quorumLoss describes why the node has no leader: either too few voters respond, or this node is cut off.
type quorumLoss struct {
	rollCall
	cutOff bool
	since  time.Time
	err    Problem // for users
}

// raftNode is the part of *fsm.Raft that Quorum uses.
type raftNode interface {
	Map() *partition.Map
	Leader() (partition.NodeID, bool)
	Status() fsm.Status
	IsFormerPeer(partition.NodeID) bool
	Ask(ctx context.Context, node, about partition.NodeID) (fsm.Membership, error)
	WaitUntil(ctx context.Context, holds func() bool) error
}

// Quorum detects quorum loss, and explains it to operators.
type Quorum struct {
	self        partition.Peer
	raft        raftNode
	runRollCall func(context.Context) rollCall
	report      func(error) // called with the error while the quorum is lost, and otherwise with nil
	log         *slog.Logger

	mu   sync.Mutex                 // serializes calls of Quorum.set
	lost atomic.Pointer[quorumLoss] // nil while there is a leader, or an election may still succeed

	longPolls sync.Map // the set of *longPoll for the Member.Await calls in flight
}

// watch keeps q.lost up to date until ctx ends. If a former peer reports that the cluster was recovered without this
// node, it calls recovered and returns.
func (q *Quorum) watch(ctx context.Context, recovered func()) {
	defer func() { // avoid q.set, which would log that a leader is back
		q.lost.Store(nil)
		q.report(nil)
	}()

	detector := health.NewQuorumDetector(time.Now())
	uncalled := 0 // in the previous roll call
	for {
		if q.hasLeader() {
			q.set(nil)
			if q.awaitLeaderLoss(ctx) != nil {
				return
			}
			detector = health.NewQuorumDetector(time.Now())
		} else if call := q.runRollCall(ctx); call.recovered {
			recovered()
			return
		} else {
			if len(call.uncalled) < uncalled { // this node has moved, and its election can only begin now
				detector = health.NewQuorumDetector(time.Now())
			}
			uncalled = len(call.uncalled)
			q.evaluate(detector, call)
		}

		// This wait also delays the first poll of the peers, so that an ordinary election causes no polling.
		if err := q.awaitLeader(ctx, rollCallInterval); err != nil && !errors.Is(err, errNoLeader) {
			return
		}
	}
}

// evaluate decides from one poll of the peers whether the quorum is lost or this node is cut off, and records the
// result.
func (q *Quorum) evaluate(detector *health.QuorumDetector, call rollCall) {
	l := q.countVoters(call)
	switch detector.Observe(l == nil, time.Now()) {
	case health.QuorumLost:
		q.set(l)
	case health.CutOff:
		q.set(q.cutOffLoss(call))
	}
}

func (q *Quorum) hasLeader() bool {
	_, ok := q.raft.Leader()
	return ok
}

var errNoLeader = errors.New("no Raft leader")

// awaitLeader returns nil as soon as a leader is known, and errNoLeader after the timeout.
func (q *Quorum) awaitLeader(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errNoLeader)
	defer cancel()
	return q.raft.WaitUntil(ctx, q.hasLeader)
}

// awaitLeaderLoss returns nil as soon as no leader is known.
func (q *Quorum) awaitLeaderLoss(ctx context.Context) error {
	return q.raft.WaitUntil(ctx, func() bool { return !q.hasLeader() })
}

// countVoters returns nil if a majority of the voters has responded and accepts this node. Otherwise it describes the
// quorum loss, with advice for operators.
//
// dht raft recover takes this node out of its cluster permanently. It is therefore not suggested if enough voters are
// merely slow, or if a peer rejects this node, which may mean that only this node is misconfigured.
func (q *Quorum) countVoters(call rollCall) *quorumLoss {
	l := &quorumLoss{rollCall: call, cutOff: call.superseded, since: time.Now().Add(-health.ElectionTimeout)}
	voters := q.raft.Status().Voters
	responding := len(voters)
	for _, id := range voters {
		if l.isMissing(id) || slices.Contains(call.departed, id) {
			responding--
		}
	}

	missing := slices.Concat(call.unreachable, call.refusing)
	if responding > len(voters)/2 || len(missing) == 0 {
		return nil
	}

	lateVoters := slices.DeleteFunc(slices.Clone(call.late), func(p partition.Peer) bool { return !slices.Contains(voters, p.ID) })
	const effect = "without a quorum there is no failover and no membership change"
	self, names := q.self.Address, remedy.Advisef("%s", formatPeers(missing))
	moved := remedy.Advisef("if their addresses have changed, give the new ones: %s",
		remedy.GiveAddresses.As("dht join --addr "+shell.Quote(self)+" NAME:HOST:PORT", self))
	switch {
	case call.superseded:
		l.err = Problem{Cause: remedy.Advisef("%s", remedy.Inspect.As(call.refusal))}
	case call.refusal != "":
		l.err = nodesMissing(remedy.Advisef("%s; this node has no connection to %s", remedy.Inspect.As(call.refusal), names), moved)
	case len(call.uncalled) > 0:
		l.err = nodesMissing(describeUncalled(q.self, call.uncalled), remedy.Advice{})
	case responding+len(lateVoters) > len(voters)/2:
		l.err = nodesMissing(names, remedy.Advisef("%s; this node can connect to %s, but requests time out: %s", effect, formatPeers(lateVoters),
			remedy.Inspect.As("look for a CPU limit, swap, a frozen process or a bad network, on both sides")))
	default:
		l.err = nodesMissing(names, remedy.Advisef("%s: %s; %s; only if their data is lost, recover from the surviving nodes: %s", effect,
			remedy.Start.As("start the missing nodes again with their data directories", namesOf(missing)...), moved, remedy.Recover.Command(self)))
	}
	return l
}

// cutOffLoss returns the quorumLoss for a node that has no leader, although a quorum responds.
func (q *Quorum) cutOffLoss(call rollCall) *quorumLoss {
	l := &quorumLoss{rollCall: call, cutOff: true, since: time.Now().Add(-health.CutOffTimeout)}
	if len(call.uncalled) > 0 {
		l.err = Problem{Cause: describeUncalled(q.self, call.uncalled)}
		return l
	}

	detail := ""
	if len(call.unreachable) > 0 {
		detail = "; this node cannot reach " + formatPeers(call.unreachable)
	}
	l.err = Problem{Cause: remedy.Advisef("no Raft leader reaches this node at %s, although this node can reach a quorum: %s%s", q.self.Address,
		remedy.Inspect.As("check the network, check --host and --advertise, and look for hung disks in dht status"), detail)}
	return l
}

// set records a quorum loss, or clears it if l is nil. It ignores a loss if a leader has appeared since the peers were
// polled, because Quorum.watch would then never clear it.
func (q *Quorum) set(l *quorumLoss) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.hasLeader() {
		l = nil
	}
	if prev := q.lost.Load(); l != nil && prev != nil {
		l.since = prev.since
	}

	prev := q.lost.Swap(l)
	switch {
	case l != nil && prev == nil:
		q.log.Error("this node has no Raft leader", "error", l.err)
	case l == nil && prev != nil:
		q.log.Info("this node has a Raft leader again")
	}

	if l != nil {
		q.endUnservedLongPolls(l)
	}
	q.report(q.Err())
}

// loss returns the current quorum loss. It returns nil as soon as a leader is known, even before watch has noticed.
func (q *Quorum) loss() *quorumLoss {
	if l := q.lost.Load(); l != nil && !q.hasLeader() {
		return l
	}
	return nil
}

// Err returns the error for users while the quorum is lost; nil otherwise.
func (q *Quorum) Err() error {
	if l := q.loss(); l != nil {
		return l.err
	}
	return nil
}

// Refresh re-evaluates the quorum now, because a join request may have brought new addresses. It polls the peers twice:
// first to collect addresses, and then to try them.
func (q *Quorum) Refresh(ctx context.Context) {
	q.runRollCall(ctx)
	q.set(q.countVoters(q.runRollCall(ctx)))
}

// IsLost reports whether too few voters respond. Then the cluster commits nothing until an operator acts.
func (q *Quorum) IsLost() bool {
	l := q.loss()
	return l != nil && !l.cutOff
}

// View returns Raft's current map. During a quorum loss it also lists the unreachable peers, because no leader can mark
// them down in the map.
func (q *Quorum) View() health.View {
	v := health.View{Map: q.raft.Map()}
	if l := q.loss(); l != nil {
		v.Unhealthy = make(map[partition.NodeID]health.Reason)
		for _, p := range l.unreachable {
			v.Unhealthy[p.ID] = health.Unreachable
		}
	}
	return v
}

func namesOf(peers []partition.Peer) (names []string) {
	for _, p := range peers {
		names = append(names, p.Name)
	}
	return names
}

// formatPeers lists peers with their addresses: "peer2 (10.0.0.2:9876), peer3 (...)".
func formatPeers(peers []partition.Peer) string {
	peers = slices.SortedFunc(slices.Values(peers), func(a, b partition.Peer) int { return cmp.Compare(a.Name, b.Name) })
	return english.List(peers, func(p partition.Peer) string {
		if p.Name == "" { // an address book entry may have no name
			return p.Address
		}
		return fmt.Sprintf("%s (%s)", p.Name, p.Address)
	})
}
