package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/partition"
)

// The cluster can decide something, such as who becomes primary in place of a dead node, only while it has a
// Raft leader. A leader needs more than half of the voters. A node goes through these states
// (Majority.watch):
//
//	state      since                                            what waits for a decision
//	led        a leader is known                                gets one
//	electing   none is known                                    waits: an election takes a second or two
//	lost       that has lasted for electionTime, and too        fails at once, and names the nodes that are missing
//	           few voters answer
//	cut off    the same, but the voters run and refuse          fails at once, and says where to look
//	           this node; or that has lasted for cutOffTime,
//	           though enough voters answer
//
// The cluster goes on without a node that is cut off. Either the leader does not reach the node, while others
// do. Then one of their connections is broken, or the node has started with a wrong --advertise. Or another
// process runs with a copy of the node's data directory. The cluster then works with the one that started
// last.
//
// A node that has lost its majority goes on serving the partitions whose in-sync copies all answer, because
// their primaries need no decision. But it is not ready, and says so.

const (
	// electionTime is longer than it takes to elect a leader, even if some rounds fail.
	electionTime = 3 * time.Second
	// cutOffTime is longer than a leader takes to find a node that has come back at another address.
	cutOffTime = 10 * time.Second
	// quorumCheckInterval is how often a node checks whether it hears a leader. If it does not, it asks its peers.
	quorumCheckInterval = time.Second
	// lastRequestTime is how long a request may be tried by a node that has handed over and waits only for
	// such requests. A failover takes less.
	lastRequestTime = 5 * time.Second
)

// errStopsFirst is why a request has failed that took longer than lastRequestTime.
var errStopsFirst = errors.New("this node is stopping, and other nodes that the request needs do not answer")

// loss is the state lost, or cut off.
type loss struct {
	rollCall
	cutOff bool
	since  time.Time
	err    error // for users: a partition.ErrNodesMissing
}

// cutOffError is a partition.ErrNodesMissing whose text does not say that nodes are missing. They run.
type cutOffError string

func (e cutOffError) Error() string        { return string(e) }
func (e cutOffError) Is(target error) bool { return target == partition.ErrNodesMissing }

// Quorum knows whether the cluster can decide something.
type Quorum struct {
	ms   *Member
	lost atomic.Pointer[loss] // nil while the cluster can decide something, or soon will
}

// watch keeps lost up to date until ctx ends. If a former peer says that the cluster was recovered without
// this node, it calls recovered and returns.
func (q *Quorum) watch(ctx context.Context, recovered func()) {
	defer func() { // not by set, which would log that a leader is back
		q.lost.Store(nil)
		q.ms.cfg.Stalled(nil)
	}()
	var since time.Time   // when a leader was missed first; zero: there is one
	var reached time.Time // since when enough voters answer without a leader; zero: they do not, or there is one
	for {
		if _, led := q.ms.Raft.Leader(); led {
			since, reached = time.Time{}, time.Time{}
			q.set(nil)
		} else {
			if since.IsZero() {
				since = time.Now()
			}
			call := q.ms.callRoll(ctx)
			if call.recovered {
				recovered()
				return
			}
			l := q.judge(call)
			if l != nil {
				reached = time.Time{}
			} else if reached.IsZero() {
				reached = time.Now()
			}
			switch _, led := q.ms.Raft.Leader(); {
			case led || time.Since(since) < electionTime:
			case l != nil:
				q.set(l)
			case time.Since(reached) >= cutOffTime: // until then they may elect a leader
				q.set(q.cutOff(call))
			}
		}
		select {
		case <-time.After(quorumCheckInterval):
		case <-ctx.Done():
			return
		}
	}
}

// judge decides after a roll call whether the majority is lost. It returns nil if most voters answer and let
// this node in. Otherwise it returns the loss, with the text for operators. If a peer refuses this node, the
// cluster may be well, and only this node may be wrong. So the text does not mention recovery, which would
// take this node out of its cluster for good.
func (q *Quorum) judge(call rollCall) *loss {
	l := &loss{rollCall: call, cutOff: call.superseded, since: time.Now().Add(-electionTime)}
	voters := q.ms.Raft.Status().Voters
	answer := len(voters)
	for _, id := range voters {
		if l.isMissing(id) {
			answer--
		}
	}
	missing := slices.Concat(call.silent, call.refusing)
	if answer > len(voters)/2 || len(missing) == 0 {
		return nil
	}
	self := shell.Quote(q.ms.Peers.self.Address)
	moved := fmt.Sprintf("if they run at new addresses, name these: dht join --addr %s NAME:HOST:PORT", self)
	switch {
	case call.superseded:
		l.err = cutOffError(call.refusal)
	case call.refusal != "":
		l.err = fmt.Errorf("%w: %s; this node has no connection to %s; %s", partition.ErrNodesMissing, call.refusal, nameAll(missing), moved)
	default:
		l.err = fmt.Errorf("%w: %s; without a quorum there is no failover and no membership change: start them again with their data "+
			"directories; %s; if their data is lost, recover what is left: dht raft recover --addr %s",
			partition.ErrNodesMissing, nameAll(missing), moved, self)
	}
	return l
}

// cutOff returns the loss of a node that hears no leader, though most peers answer.
func (q *Quorum) cutOff(call rollCall) *loss {
	l := &loss{rollCall: call, cutOff: true, since: time.Now().Add(-cutOffTime)}
	unreached := ""
	if len(call.silent) > 0 {
		unreached = "; this node does not reach " + nameAll(call.silent)
	}
	l.err = cutOffError(fmt.Sprintf("no Raft leader reaches this node at %s, although a quorum answers it: check the network between "+
		"them, and whether --host or --advertise is right%s", q.ms.Peers.self.Address, unreached))
	return l
}

func (q *Quorum) set(l *loss) {
	if was := q.lost.Load(); l != nil && was != nil {
		l.since = was.since
	}
	was := q.lost.Swap(l)
	switch {
	case l != nil && was == nil:
		q.ms.Log.Error("this node has no Raft leader", "error", l.err)
	case l == nil && was != nil:
		q.ms.Log.Info("this node has a Raft leader again")
	}
	q.ms.cfg.Stalled(q.Err())
}

// Err returns what users are told while the majority is lost; nil otherwise.
func (q *Quorum) Err() error {
	if l := q.loss(); l != nil {
		return l.err
	}
	return nil
}

// Refresh asks all peers at once whether they are there. A request to join may have told where they are.
func (q *Quorum) Refresh(ctx context.Context) {
	q.ms.callRoll(ctx)
	q.set(q.judge(q.ms.callRoll(ctx)))
}

// IsLost reports whether too few voters answer. Then the cluster decides nothing before an operator acts.
func (q *Quorum) IsLost() bool {
	l := q.loss()
	return l != nil && !l.cutOff
}

// Map returns the map as this node shows it; nil before there is one. While the majority is lost, no
// leader notes in the map who is down, so this node does.
func (q *Quorum) Map() *partition.Map {
	m, l := q.ms.Raft.Map(), q.loss()
	if m == nil || l == nil {
		return m
	}
	shown := *m
	shown.Peers = slices.Clone(m.Peers)
	for i := range shown.Peers {
		switch p := &shown.Peers[i]; {
		case !l.isSilent(p.ID):
		case p.State == partition.Leaving:
			p.Silent = true
		case p.State == partition.Active:
			p.State = partition.Down
		}
	}
	return &shown
}

// CountUnserved counts the partitions of a map that no node can serve.
func (q *Quorum) CountUnserved(m *partition.Map) int {
	l := q.loss()
	if l == nil && !slices.ContainsFunc(m.Peers, func(p partition.Peer) bool { return m.IsSilent(p.ID) }) {
		return 0 // to look at each partition would be most of the work for a status
	}
	return CountRows(m, func(row *partition.Row) bool { return isUnserved(m, l, row, q.ms.Peers.self.ID) })
}

// Problem says what an operator has to mend; "" if there is nothing. While the majority is lost, this is the
// text that judge or cutOff has written.
func (q *Quorum) Problem() string {
	if err := q.Err(); err != nil {
		return err.Error()
	}
	m := q.ms.Raft.Map()
	if m == nil {
		return ""
	}
	var holders []partition.NodeID
	count := 0
	for i := range m.Table {
		if row := &m.Table[i]; isUnserved(m, nil, row, q.ms.Peers.self.ID) {
			count++
			holders = append(holders, row.InSync...)
		}
	}
	if count == 0 {
		return ""
	}
	return fmt.Sprintf("%s cannot be served: %s", english.Count(count, "partition", "partitions"), onlyThere(m, holders, "them"))
}

// onlyThere says that only these peers have some data, and what to do.
func onlyThere(m *partition.Map, ids []partition.NodeID, data string) string {
	holders := slices.DeleteFunc(slices.Clone(m.Peers), func(p partition.Peer) bool { return !slices.Contains(ids, p.ID) })
	if len(holders) == 1 {
		return fmt.Sprintf("only %s has %s, and does not answer: start it again; if it is gone for good and runs nowhere, give its latest writes up: dht forget --lose-data %s",
			nameAll(holders), data, shell.Operand(holders[0].Name))
	}
	return fmt.Sprintf("only %s have %s, and do not answer: start them again; if they are gone for good and run nowhere, "+
		"give their latest writes up by dht forget --lose-data NAME for each of them", nameAll(holders), data)
}

// nameAll names peers, each with its address: "peer2 (10.0.0.2:9876), peer3 (...)".
func nameAll(peers []partition.Peer) string {
	peers = slices.SortedFunc(slices.Values(peers), func(a, b partition.Peer) int { return cmp.Compare(a.Name, b.Name) })
	return english.List(peers, func(p partition.Peer) string {
		if p.Name == "" { // it comes from the address book
			return p.Address
		}
		return fmt.Sprintf("%s (%s)", p.Name, p.Address)
	})
}
