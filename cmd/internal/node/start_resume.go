package node

import (
	"context"
	"errors"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/remedy"
)

// resumeChange starts to serve, and finishes the join, leave or merge that the last stop has interrupted, if any.
// The tables at the top of join.go and leave.go say at which step each resumes.
func (n *Node) resumeChange(ctx context.Context) error {
	mbr := n.membership()
	s := n.state.Get()
	n.clock.AwaitCorrection(ctx, n.log, func(reason string) { n.gate.apply(clockAwaited, remedy.Advice{Text: reason}) })
	n.gate.apply(clockAwaited, errStarting)
	if err := n.loadMerge(s); err != nil {
		n.fail(err)
		return err
	}

	var err error
	switch {
	case s.Join != nil:
		if err = n.startReplicas(ctx, mbr); err == nil {
			n.drainForJoin(ctx, mbr)
			err = (&joinSwitch{node: n, old: mbr, intent: *s.Join}).run(ctx)
		}
	case s.Leave != nil:
		if err = n.startServing(ctx, mbr); err == nil || errors.Is(err, member.ErrRemoved) {
			err = n.finishLeave(ctx, ctx, mbr)
		}
		if errors.Is(err, member.ErrCancelled) {
			err = nil
		}
	default:
		if err = n.startServing(ctx, mbr); err == nil {
			err = admitJoiners(ctx, mbr)
		}
	}

	if err == nil && n.state.Get().Merge != nil {
		_, err = n.finishJoin(ctx)
	}
	return err
}

// resumesChange reports whether the next start would resume a join or leave.
func (n *Node) resumesChange() bool {
	s := n.state.Get()
	return n.cfg.DataDir != "" && (s.Join != nil || s.Leave != nil || s.Merge != nil)
}

// endMergeIfDone keeps a restarted joiner from merging its keys again if the cluster recorded the end of the merge
// (fsm.ImportDone) just before the crash. From then on deletes leave no tombstones, so a second merge could resurrect
// keys. The membership's map must be up to date.
func (n *Node) endMergeIfDone(mbr *member.Member) {
	mg := n.merger.Load()
	if mg == nil || !mg.Intent.Announced {
		return
	}
	if self, ok := mbr.Raft.Map().Peer(mbr.Record.Node); ok && !self.Importing {
		mg.Finish()
	}
}
