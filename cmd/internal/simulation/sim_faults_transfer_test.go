package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"pipelinedht/partition"
)

// interruptTransfer kills the sender or the receiver of a transfer between two of its chunks.
func (f *faults) interruptTransfer(r *rand.Rand) {
	if !f.world.churn { // with churn, joins and leaves already cause transfers
		f.leaveBehind(fork(r))
	}

	isSender := r.IntN(3) == 0
	if victim := f.awaitTransfer(isSender); victim != "" {
		f.restart(r, "killed in a transfer", []string{victim}, f.crash(r))
	}
}

// leaveBehind kills a node, writes keys across the partitions, and restarts the node, which then has to catch up.
func (f *faults) leaveBehind(r *rand.Rand) {
	const keys, untilDropped = 100, 3 * time.Second

	f.restart(r, "killed and left behind", []string{oneOf(r, f.machines.names...)}, func(victims []string) func(string) {
		start := f.crash(r)(victims)
		for range keys {
			r := fork(r)
			f.workload.spawn(func() { f.writeOnce(r) })
		}
		time.Sleep(untilDropped)
		return start
	})
}

// writeOnce writes a new key. If the write is acknowledged, the key must exist at the end.
func (f *faults) writeOnce(r *rand.Rand) {
	key := fmt.Sprintf("missed/%x", r.Uint32())
	via := f.bursts.client(r)
	if via == nil {
		return
	}

	_, _, err := via.Write(f.bursts.ctx, partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: []byte(contentOf(key))})
	if err == nil {
		f.workload.noteOnce(key)
	}
}

// awaitTransfer returns the sender or receiver of a transfer that is between two chunks. It considers only nodes with
// disks, and returns "" on timeout.
func (f *faults) awaitTransfer(wantsSender bool) (name string) {
	const within = 5 * time.Second

	for start := time.Now(); time.Since(start) < within; time.Sleep(cloudFsync) {
		for _, n := range f.workload.runningMembers() {
			host := n.Membership().Host()
			if host == nil || f.machines.isReserved(n.Name()) {
				continue
			}

			for _, transfer := range host.Status().Transfers {
				name = transfer.To
				if wantsSender {
					name = n.Name()
				}
				if transfer.Chunks > 0 && slices.Contains(f.machines.names, name) {
					return name
				}
			}
		}
	}
	return ""
}

// interruptMove stops, fills or kills a node while one of its replicas is moving to another node.
func (f *faults) interruptMove(r *rand.Rand) {
	victim := f.awaitMove()
	if victim == "" {
		return
	}

	switch r.IntN(4) {
	case 0:
		f.kill(r, victim)
	case 1:
		defer f.fillDisk(victim)()
		f.sleepFaultDuration(r)
	default:
		f.restart(r, whatStopped, []string{victim}, f.machines.stop)
	}
}

// awaitMove returns a node with a disk that has an in-sync replica outside the partition's target, or "" on timeout.
func (f *faults) awaitMove() (name string) {
	const within = 10 * time.Second

	for start := time.Now(); time.Since(start) < within && f.wait(10*cloudFsync); {
		m := f.bursts.counters.stored.latestMap()
		for _, p := range m.Peers {
			isMoving := func(row partition.Row) bool {
				return slices.Contains(row.InSync, p.ID) && !slices.Contains(row.Target, p.ID)
			}
			if slices.Contains(f.machines.names, p.Name) && !f.machines.isReserved(p.Name) && slices.ContainsFunc(m.Rows, isMoving) {
				return p.Name
			}
		}
	}
	return ""
}
