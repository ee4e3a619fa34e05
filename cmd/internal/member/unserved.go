package member

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// shutdownRequestTimeout is how long a request may be tried by a node that has handed over and waits only for such requests.
// A failover takes less.
const shutdownRequestTimeout = 5 * time.Second

// errStopping is why a request has failed that took longer than shutdownRequestTimeout.
var errStopping = errors.New("this node is stopping, and other nodes that the request needs do not answer")

// whyUnserved is host.Config.WhyUnserved. When all nodes stop together, nothing is decided any more, as without a
// quorum. A write would wait for a replica whose node has ended.
func (mb *Member) whyUnserved(p partition.ID, elapsed time.Duration) error {
	if elapsed > shutdownRequestTimeout && mb.cfg.Stopping.Err() != nil {
		return errStopping
	}
	return mb.Quorum.whyUnserved(p, elapsed)
}

// whyUnserved returns why a partition cannot be served before an operator starts a node or gives the partition up;
// nil if it can be served, or soon will be. tried is for how long a request was tried. Without a quorum, a request
// that takes that long waits for a decision. Example: the primary has just started again, and the map cannot say so.
func (q *Quorum) whyUnserved(p partition.ID, elapsed time.Duration) error {
	m, l := q.raft.Map(), q.loss()
	switch {
	case m == nil:
		return nil
	case l != nil && (elapsed > health.ElectionTimeout || isUnserved(m, l, &m.Table[p], q.self.ID)):
		return l.err
	case l != nil || !isUnserved(m, nil, &m.Table[p], q.self.ID):
		return nil
	}
	return fmt.Errorf("%w: %s", partition.ErrNodesMissing, describeSoleHolders(m, m.Table[p].InSync, "what was written there"))
}

// isUnserved reports whether node self knows that no node can serve a partition. With a quorum, one in-sync replica
// is enough, because it takes over. Without a quorum, the primary needs all of them.
func isUnserved(m *partition.Map, l *quorumLoss, row *partition.Row, self partition.NodeID) bool {
	if l != nil {
		return slices.ContainsFunc(row.InSync, l.isMissing)
	}
	return !slices.Contains(row.InSync, self) && countLive(health.View{Map: m}, row) == 0
}

// CountUnserved counts the partitions of a map that no node can serve.
func (q *Quorum) CountUnserved(m *partition.Map) int {
	l := q.loss()
	if l == nil && !slices.ContainsFunc(m.Peers, func(p partition.Peer) bool { return m.IsSilent(p.ID) }) {
		return 0 // to look at each partition would be most of the work for a status
	}
	return CountRows(m, func(row *partition.Row) bool { return isUnserved(m, l, row, q.self.ID) })
}

// Problem says what an operator has to mend; "" if there is nothing. While the quorum is lost, this is the
// text that countVoters or cutOffLoss has written.
func (q *Quorum) Problem() string {
	if err := q.Err(); err != nil {
		return err.Error()
	}
	m := q.raft.Map()
	if m == nil {
		return ""
	}
	var holders []partition.NodeID
	count := 0
	for i := range m.Table {
		if row := &m.Table[i]; isUnserved(m, nil, row, q.self.ID) {
			count++
			holders = append(holders, row.InSync...)
		}
	}
	if count == 0 {
		return ""
	}
	return fmt.Sprintf("%s cannot be served: %s", english.Count(count, "partition", "partitions"), describeSoleHolders(m, holders, "them"))
}

// describeSoleHolders says that only these peers have some data, and what to do.
func describeSoleHolders(m *partition.Map, ids []partition.NodeID, data string) string {
	holders := slices.DeleteFunc(slices.Clone(m.Peers), func(p partition.Peer) bool { return !slices.Contains(ids, p.ID) })
	if len(holders) == 1 {
		return fmt.Sprintf("only %s has %s, and does not answer: start it again; if it is gone for good and runs nowhere, give its latest writes up: dht forget --lose-data %s",
			formatPeers(holders), data, shell.Operand(holders[0].Name))
	}
	return fmt.Sprintf("only %s have %s, and do not answer: start them again; if they are gone for good and run nowhere, "+
		"give their latest writes up by dht forget --lose-data NAME for each of them", formatPeers(holders), data)
}
