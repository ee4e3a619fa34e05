// Package health decides whether a node works, and if not, why. It has the cluster's failure detectors, as pure
// state machines without clock, disk, network or goroutine: callers report what they observe, pass the time in, and
// act on the verdict. No type here is safe for concurrent use.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// Safety never depends on a verdict. A wrong one costs a needless failover or a replica that has to catch up. What
// keeps reads linearizable is the lease arithmetic in replica/lease.go.
//
// The detectors answer different questions, so each has its own threshold. These are the defaults.
//
// Between replicas. Each node has a [Monitor], with a [Peer] for every other node. Package replica feeds them.
//
//	detector            question                               threshold          who acts, and how
//	Peer.Liveness       Does the peer respond to heartbeats?   1 s, or a refused  replica stops resending to it, and
//	                                                           connection         skips it in the order of takeover
//	Peer.CheckFollower  Must writes go on without a follower?  1 s to 5 s         its primary drops it from the in-sync
//	                                                                              set (replica/drop_follower.go)
//	Peer.IsGranting     Does this node still hear the peer?    1 s                replica counts it towards the spread
//	                                                                              of a smaller set (replica/spread.go)
//	Peer.DeniesLease    Is it down, yet sends heartbeats?      15 s, or 5 s of    its followers let the lease run out,
//	                                                           lost probes        and take over (replica/failover.go)
//	Peer.Draining       Does it stop, or is its disk full?     it says so         primaries drop it, as far as they can
//	Peer.HasBadPath     Is the path to it worse than others?   tenfold for 5 s    the peer is told, and counts as slow
//	Monitor.IsDiskStuck Does this node's store make progress?  1 s                lease grants say so: see CheckFollower
//	Monitor.Evaluate    Is this node slow (gray failure)?      tenfold for 5 s    it hands over, and primaries drop it
//
// A dead primary needs no detector of its own. Its followers take over when their takeover delay of 1.6 s has run
// out, and [Peer.TakeoverReason] says why it did.
//
// For the cluster:
//
//	RaftFollower        Does the Raft leader hear the peer?    3 s, or 1 s if a   the leader marks it down in the map
//	                                                           partition waits    (fsm/failure_detector.go)
//	QuorumDetector      Can the cluster still decide?          3 s; 10 s if the   requests fail at once, /readyz says 503
//	                                                           voters respond     (cmd/internal/member/quorum.go)
//
// For this process:
//
//	PauseDetector       Was it paused?                         0.5 s; 1.25 s for  detectors discard the silence that they
//	                                                           the Raft leader    seem to have observed
//	ClockStalls         Does its clock often stand still?      3 times in 10 min  package host reports the node as slow
//
// Only the Raft leader's verdict is in the partition map. A [View] puts a node's own verdicts beside the map.
package health
