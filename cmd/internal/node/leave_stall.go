package node

import (
	"context"
	"fmt"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/partition/admin"
)

// stallPollInterval is how often a leaving node checks that its leave can still finish.
const stallPollInterval = 5 * time.Second

// watchLeave reports when a running leave cannot finish, until ctx is done. A leave can stall if new writes fill the
// other nodes, if those nodes fail, or if a transfer finds a corrupt block.
func (n *Node) watchLeave(ctx context.Context, mbr *member.Member) {
	defer n.stalledLeave.Store(nil)
	for clock.SleepWithJitter(ctx, stallPollInterval) == nil {
		reason := n.checkLeaveCanFinish(ctx, mbr)
		if reason == nil {
			n.stalledLeave.Store(nil)
		} else if n.stalledLeave.Swap(&reason) == nil {
			n.log.Warn(reason.Error())
		}
	}
}

// checkLeaveCanFinish returns nil, or an admin.ErrLeaveStalled that says what to do.
func (n *Node) checkLeaveCanFinish(ctx context.Context, mbr *member.Member) error {
	cancel := "cancel the leave: dht leave --cancel " + shell.Operand(n.cfg.Name)
	if h := mbr.Host(); h != nil && h.Status().Irreparable > 0 {
		return fmt.Errorf("%w: a partition's only replica is corrupt, and cannot be copied; %s; then, to salvage the readable keys, "+
			"see dht join --help",
			admin.ErrLeaveStalled, cancel)
	}
	if lacking := n.describeLeaveShortfall(ctx, mbr); lacking != "" {
		return fmt.Errorf("%w: the other nodes lack %s; add a node, free space, or %s", admin.ErrLeaveStalled, lacking, cancel)
	}
	return nil
}

// leavingErr returns why a leaving node is not ready.
func (n *Node) leavingErr() error {
	if reason := n.stalledLeave.Load(); reason != nil {
		return fmt.Errorf("%w: %w", errLeaving, *reason)
	}
	return errLeaving
}
