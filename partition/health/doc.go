// Package health contains the cluster's failure detectors, which decide whether a node works and, if not, why. They are
// pure state machines without clock, disk, network or goroutines: callers report observations, pass in the time, and
// act on the verdict. No type here is safe for concurrent use.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// Safety never depends on a verdict. A wrong verdict only costs a needless failover or catch-up. The leases in
// replica/lease.go keep reads linearizable.
//
// Each node has a [Monitor], with a [Peer] for every other node, which package replica feeds with observations. These
// are their detectors and default thresholds:
//
//	detector             detects                            threshold                 consequence
//	Peer.Liveness        missed heartbeats                  1 s; connection refused   no resends; skipped in a takeover
//	Peer.HasBadPath      lost probes, or late responses     5 s, or an outlier        heartbeats report it to the peer
//	Peer.IsUnheard       a broken link to a live peer       4 s                       both ends hand over
//	Peer.CheckFollower   a follower that delays writes      1 s to 5 s                its primary drops it
//	Peer.IsGranting      a peer that still responds         1 s                       it counts as a failure domain
//	Peer.DeniesLease     a down peer that sends heartbeats  15 s; 5 s of lost probes  its followers take over
//	Peer.Draining        a shutdown, or a full disk         self-reported             primaries drop it, if they can
//	Monitor.IsDiskStuck  a write or read that hangs         1 s                       primaries drop the node
//	Monitor.IsStuckAlone the same, while most disks work    1.5 s                     the node steps down
//	Monitor.Evaluate     a slow, stalling or flapping node  3 slow rounds in 30 s     it hands over, and is bypassed
//
// A dead primary needs no detector. Its followers take over after their takeover delay of 1.6 s, and
// [Peer.TakeoverReason] gives the cause.
//
// Other detectors serve the cluster (packages fsm and member) and this process:
//
//	RaftFollower         no response to the Raft leader     3 s; 1 s if urgent        the map marks the peer down
//	QuorumDetector       quorum loss                        3 s; 10 s if voters reply requests and /readyz fail at once
//	PauseDetector        a process pause                    0.5 s; Raft leader 1.25 s detectors ignore the paused time
//	ClockStalls          frequent clock stalls              3 in 10 min               the node reports itself as slow
//
// Three detectors need I/O and live elsewhere. The watchdog in package host terminates a process whose disk has hung
// for 10 s while most other disks work. clock.PauseWatch detects a paused virtual machine. Package transport probes a
// node's connected incarnation before it admits another.
//
// The partition map records only the Raft leader's verdict. A [View] combines the map with a node's own verdicts.
package health
