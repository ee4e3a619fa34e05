// Package health decides whether a node works, and if not, why. It has the cluster's failure detectors, as pure state
// machines without clock, disk, network or goroutine: callers report what they observe, pass the time in, and act on
// the verdict. No type here is safe for concurrent use.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// Safety never depends on a verdict. A wrong one costs a needless failover or a replica that has to catch up. What
// keeps reads linearizable is the lease arithmetic in replica/lease.go.
//
// The detectors detect different things, so each has its own threshold. These are the defaults.
//
// Between replicas. Each node has a [Monitor], with a [Peer] for every other node. Package replica feeds them.
//
//	detector             what it detects                    threshold                 what follows
//	Peer.Liveness        missed heartbeats                  1 s, or a refusal         no resends; skipped in a takeover
//	Peer.HasBadPath      lost probes, or late responses     5 s, or an outlier        heartbeats complain to the peer
//	Peer.IsUnheard       a broken link, if others hear it   4 s                       both ends hand over
//	Peer.CheckFollower   a follower that holds writes up    1 s to 5 s                its primary drops it
//	Peer.IsGranting      a peer that still responds         1 s                       it counts as a failure domain
//	Peer.DeniesLease     a down peer that sends heartbeats  15 s; 5 s of lost probes  its followers take over
//	Peer.Draining        a shutdown, or a full disk         self-reported             primaries drop it, if they can
//	Monitor.IsDiskStuck  a write or read that hangs         1 s                       primaries drop it
//	Monitor.IsStuckAlone the same, while most disks work    1.5 s                     it steps down
//	Monitor.Evaluate     stalling, limping or flapping      3 strikes in 30 s         it hands over, and is bypassed
//
// A dead primary needs no detector of its own. Its followers take over when their takeover delay of 1.6 s has run
// out, and [Peer.TakeoverReason] says why it did.
//
// For the cluster (packages fsm and member), and for this process:
//
//	RaftFollower         a peer unheard by the Raft leader  3 s; 1 s if it is awaited it is marked down in the map
//	QuorumDetector       quorum loss                        3 s; 10 s if voters reply requests and /readyz fail at once
//	PauseDetector        a process pause                    0.5 s; Raft leader 1.25 s detectors discard that silence
//	ClockStalls          frequent clock stalls              3 in 10 min               the node reports itself as slow
//
// Three more need I/O, and so live elsewhere. The watchdog of package host ends a process whose disk has hung for 10 s,
// while most others work. clock.PauseWatch notices a paused virtual machine. Package transport probes a node's connected
// incarnation before it admits another.
//
// Only the Raft leader's verdict is in the partition map. A [View] puts a node's own verdicts beside the map.
package health
