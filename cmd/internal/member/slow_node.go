package member

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/host"
)

// stepAsideInterval is how often a slow node tries to give up the Raft leadership. It keeps trying because it may be
// re-elected.
const stepAsideInterval = 2 * time.Second

// Sickness returns which nodes, including this one, this node considers slow. It returns the zero value before Start.
func (mb *Member) Sickness() host.Sickness {
	if h := mb.Host(); h != nil {
		return h.Sickness()
	}
	return host.Sickness{}
}

// DiskStall returns how long the oldest unfinished disk operation of the store or of Raft has been running.
func (mb *Member) DiskStall() time.Duration {
	if h := mb.Host(); h != nil {
		return max(h.DiskStall(), mb.Raft.WriteStall())
	}
	return mb.Raft.WriteStall()
}

// stepAsideWhileSlow gives up the Raft leadership whenever this node is slow. It runs until Close.
func (mb *Member) stepAsideWhileSlow() {
	for {
		changed := mb.Host().SicknessChanged()
		var again <-chan time.Time
		slowness := mb.Sickness()
		mb.Raft.SetStuck(slowness.Own == health.DiskStuck)
		if slowness.Own != health.OK {
			mb.Raft.StepAside(slowness.Nodes)
			again = time.After(stepAsideInterval)
		}

		select {
		case <-changed:
		case <-again:
		case <-mb.ctx.Done():
			return
		}
	}
}

// Abdicate gives up the Raft leadership of a node that has failed, without a write to its disk. The others would elect
// a leader only once the node has closed, which takes seconds.
func (mb *Member) Abdicate() {
	mb.Raft.StepAside(map[partition.NodeID]health.Reason{mb.Record.Node: health.DiskStuck})
}
