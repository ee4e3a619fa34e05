package node

import (
	"fmt"
	"strings"

	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

// Serving returns nil if this node serves keys, and otherwise the reason. While nodes are down, it may serve only
// some keys.
func (n *Node) Serving() error {
	if err := n.reachesPartitions(); err != nil {
		return err
	}
	if recovery := recoveryOf(n.membership().Raft.Map()); recovery.state == recoveryLacksAll {
		return recovery.reason
	}
	return nil
}

// reachesPartitions is like Serving, but ignores whether a recovered cluster still waits for survivors.
func (n *Node) reachesPartitions() error {
	if v := n.gate.verdict(); v.requests != pass {
		return v.notReady
	}
	mbr := n.membership()
	if m := mbr.Raft.Map(); m != nil && mbr.Quorum.CountUnserved(m) == len(m.Rows) {
		return fmt.Errorf("%w: %w", partition.ErrUnavailable, remedy.Advisef("%s", mbr.Quorum.Problem()))
	}
	return nil
}

var errCatchingUp = fmt.Errorf("%w: its replicas are still catching up", partition.ErrUnavailable)

// Ready implements /readyz. It returns nil if the node's life allows that (life.verdict), and the node has a quorum and disk
// space, and has caught up since its start. Otherwise it returns the reason. A full node stays ready if no other node would
// serve clients better (see capacity.Manager.ShouldYield). So does a node that waits for survivors, because the next step of
// its recovery needs a ready node.
func (n *Node) Ready() error {
	if err := n.reachesPartitions(); err != nil {
		return err
	}
	mbr := n.membership()
	if err := mbr.Quorum.Err(); err != nil {
		return fmt.Errorf("%w: %w", partition.ErrUnavailable, err)
	}
	if err := n.gate.verdict().notReady; err != nil {
		return err
	}

	caughtUp := mbr.IsCaughtUp()
	errFull := n.disk.Err()
	switch {
	case errFull == nil && !caughtUp:
		return errCatchingUp
	case errFull != nil && n.capacity.ShouldYield(caughtUp): // a node that is full does not catch up
		return errFull
	}
	return nil
}

// reasonOf returns the text of err without the prefix that names its kind.
func reasonOf(err error) string {
	text := partition.Reason(err)
	return strings.TrimPrefix(text, admin.ErrConflict.Error()+": ")
}

// adviceOf returns the reason and the remedy steps of err, without its kind.
func adviceOf(err error) remedy.Advice {
	return remedy.Advice{Text: reasonOf(err), Steps: remedy.Of(err)}
}

// conflictf returns an admin.ErrConflict with a message that remedy.Advisef formats.
func conflictf(format string, args ...any) error {
	return fmt.Errorf("%w: %w", admin.ErrConflict, remedy.Advisef(format, args...))
}
