package node

import (
	"fmt"
	"time"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/partition/host"
)

// A disk that hangs while the others work ends its node: see health/stuck.go. But if the others hang too, as when
// shared storage takes a snapshot or fails over, or if there are no others, an exit helps nobody. Then the node says why
// it waits, serves the reads that need no disk, and goes on when the disk does.

// DefaultMaxDiskStall is Config.MaxDiskStall for dht serve. After that, a restart on another machine may do better.
const DefaultMaxDiskStall = 5 * time.Minute

// reportStallAfter is longer than a commit of Raft's takes on a disk that is merely slow.
const reportStallAfter = 3 * time.Second

// watchDiskStalls logs each stall, and fails the node if it has waited long enough. It runs until the node is done,
// because Close waits for the disk, too.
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
			n.log.Warn("the disk hangs: this node waits for it, unless the disks of most others work")
		}

		limit := n.cfg.MaxDiskStall
		if n.stopping.Load() {
			limit = host.HungDiskTimeout
		}
		if limit > 0 && waited >= limit {
			n.fail(fmt.Errorf("waited for %s: %w", english.Duration(waited), host.ErrDiskHung))
		}
	}
}
