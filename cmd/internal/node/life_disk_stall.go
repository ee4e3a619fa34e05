package node

import (
	"fmt"
	"time"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/partition/host"
)

// A node exits if its disk hangs while the other nodes' disks work (see health/stuck.go). Exiting does not help if
// there are no other nodes, or if their disks hang too, as when shared storage takes a snapshot or fails over. In those
// cases the node reports the stall, serves the reads that need no disk, and waits up to Config.MaxDiskStall for the
// disk to recover.

// DefaultMaxDiskStall is dht serve's default for Config.MaxDiskStall. After such a long stall, a restart on another
// machine may help.
const DefaultMaxDiskStall = 5 * time.Minute

// reportStallAfter is how long a disk stall must last to be reported. It is longer than a Raft commit takes on a disk
// that is merely slow.
const reportStallAfter = 3 * time.Second

// watchDiskStalls logs disk stalls, and fails the node if a stall reaches its time limit. It keeps running during
// Close, which can also block on the disk.
func (n *Node) watchDiskStalls() {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()

	var waited time.Duration
	for {
		select {
		case <-n.done:
			return
		case <-ticker.C:
		}

		if n.membership().DiskStall() < time.Second {
			if waited >= reportStallAfter {
				n.log.Info("the disk works again", "after", waited)
			}
			waited = 0
			continue
		}

		waited += time.Second
		if waited == reportStallAfter {
			n.log.Warn("the disk hangs: if the disks of most other nodes are working, this node will exit soon; otherwise it will wait for its disk")
		}

		limit := n.cfg.MaxDiskStall
		if n.life().is(planStopping) {
			limit = host.HungDiskTimeout
		}
		if limit > 0 && waited >= limit {
			n.fail(fmt.Errorf("waited for %s: %w", english.Duration(waited), host.ErrDiskHung))
		}
	}
}
