package member

import (
	"errors"
	"slices"
	"time"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// shutdownRequestTimeout limits requests on a stopping node, so that they cannot hold up its exit. It is longer than a
// failover.
const shutdownRequestTimeout = 5 * time.Second

// errStopping is the error of a request that has exceeded shutdownRequestTimeout.
var errStopping = errors.New("this node is stopping, and other nodes that the request needs do not respond")

// unservedErr implements host.Config.UnservedErr, and also fails long-running requests on a stopping node. When all
// nodes stop together, Raft commits nothing more, so a write would wait forever for a replica whose node has exited.
func (mb *Member) unservedErr(p partition.ID, elapsed time.Duration) error {
	if elapsed > shutdownRequestTimeout && mb.cfg.Stopping.Err() != nil {
		return errStopping
	}
	return mb.Quorum.unservedErr(p, elapsed)
}

// unservedErr returns why a partition cannot be served until an operator starts a node or gives up its data; nil if
// it is served, or soon will be.
//
// elapsed is how long a request has been retried. Without a quorum, a request that takes longer than an election must
// be waiting for a change of the map. Example: the primary has restarted, and cannot commit its new incarnation.
func (q *Quorum) unservedErr(p partition.ID, elapsed time.Duration) error {
	m := q.raft.Map()
	l := q.loss()
	switch {
	case m == nil:
		return nil
	case l != nil && (elapsed > health.ElectionTimeout || isUnserved(m, l, &m.Rows[p], q.self.ID)):
		return l.err
	case l != nil || !isUnserved(m, nil, &m.Rows[p], q.self.ID):
		return nil
	}
	return nodesMissing(describeSoleHolders(m, m.Rows[p].InSync, "this partition's latest writes"))
}

// isUnserved reports whether a partition is known to be unavailable, from the viewpoint of node self. With a Raft
// quorum, one live in-sync replica is enough, because it can take over. Without a quorum (l is not nil), all in-sync
// replicas must be reachable.
func isUnserved(m *partition.Map, l *quorumLoss, row *partition.Row, self partition.NodeID) bool {
	if l != nil {
		return slices.ContainsFunc(row.InSync, l.isMissing)
	}
	return !slices.Contains(row.InSync, self) && countLive(health.View{Map: m}, row) == 0
}

// CountUnserved counts the partitions of a map that no node can serve.
func (q *Quorum) CountUnserved(m *partition.Map) int {
	l := q.loss()
	if l == nil && !slices.ContainsFunc(m.Peers, func(p partition.Peer) bool { return m.IsDown(p.ID) }) {
		return 0 // a scan of all rows would dominate the cost of a status request
	}
	return CountRows(m, func(row *partition.Row) bool { return isUnserved(m, l, row, q.self.ID) })
}

// Problem describes a quorum loss or unserved partitions, if there is either.
func (q *Quorum) Problem() Problem {
	if l := q.loss(); l != nil {
		return l.err
	}
	m := q.raft.Map()
	if m == nil {
		return Problem{}
	}

	var holders []partition.NodeID
	count := 0
	for i := range m.Rows {
		if row := &m.Rows[i]; isUnserved(m, nil, row, q.self.ID) {
			count++
			holders = append(holders, row.InSync...)
		}
	}

	if count == 0 {
		return Problem{}
	}
	cause, advice := describeSoleHolders(m, holders, "them")
	return Problem{remedy.Advisef("%s cannot be served: %s", english.Count(count, "partition", "partitions"), cause), advice}
}

// describeSoleHolders says that only these unreachable peers have some data, and what to do.
func describeSoleHolders(m *partition.Map, ids []partition.NodeID, data string) (cause, advice remedy.Advice) {
	holders := slices.DeleteFunc(slices.Clone(m.Peers), func(p partition.Peer) bool { return !slices.Contains(ids, p.ID) })
	names := namesOf(holders)
	giveUp := remedy.Advisef("give up")
	if m.ActivePeers() == 0 { // dht forget is refused
		giveUp = remedy.Advisef("cancel a running node's leave (%s), then give up", remedy.CancelLeave.As("dht leave --cancel NAME"))
	}

	if len(holders) == 1 {
		return remedy.Advisef("only %s has %s, and it does not respond: %s", formatPeers(holders), data, remedy.Start.As("start it again", names...)),
			remedy.Advisef("if its data is permanently lost and it is not running anywhere, %s its latest writes: %s",
				giveUp, remedy.ForgetLosingData.Command(names...))
	}
	return remedy.Advisef("only %s have %s, and they do not respond: %s", formatPeers(holders), data, remedy.Start.As("start them again", names...)),
		remedy.Advisef("if their data is permanently lost and they are not running anywhere, %s their latest writes with %s for each node",
			giveUp, remedy.ForgetLosingData.As("dht forget --lose-data NAME", names...))
}
