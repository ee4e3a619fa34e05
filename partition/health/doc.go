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
//	detector             what it detects                  threshold          who acts, and how
//	Peer.Liveness        missed heartbeats                1 s, or a refused  replica stops resending to it, and skips it
//	                                                      connection         in the order of takeover
//	Peer.CheckFollower   a follower that holds writes up  1 s to 5 s         its primary drops it from the in-sync set
//	                                                                         (replica/drop_follower.go)
//	Peer.IsGranting      a peer that still responds       1 s                replica counts it as a failure domain
//	                                                                         (replica/failure_domains.go)
//	Peer.DeniesLease     a peer that is down, but sends   15 s, or 5 s of    its followers let the lease expire, and
//	                     heartbeats                       lost probes        take over (replica/failover.go)
//	Peer.Draining        a shutdown, or a full disk       self-reported      primaries drop it, as far as they can
//	Monitor.IsDiskStuck  a write or read that hangs       1 s                primaries drop it, and it steps down
//	                                                                         (stuck.go)
//	Monitor.Evaluate     a node or link that stalls,      3 strikes in 30 s  it hands over, and primaries bypass it
//	                     limps or flaps                                      (delay.go, sickness.go, link.go)
//
// A dead primary needs no detector of its own. Its followers take over when their takeover delay of 1.6 s has run
// out, and [Peer.TakeoverReason] says why it did.
//
// For the cluster:
//
//	RaftFollower         a peer that the Raft leader      3 s, or 1 s if a   the leader marks it down in the map
//	                     does not hear                    partition waits    (fsm/failure_detector.go)
//	QuorumDetector       quorum loss                      3 s; 10 s if the   requests fail at once, /readyz returns 503
//	                                                      voters respond     (cmd/internal/member/quorum.go)
//
// For this process:
//
//	PauseDetector        a process pause                  0.5 s; 1.25 s for  detectors discard the silence that they
//	                                                      the Raft leader    seem to have observed
//	ClockStalls          frequent clock stalls            3 in 10 min        package host reports the node as slow
//
// Three more need I/O, and so live elsewhere. The watchdogs of packages host and raftfix end a process whose disk has
// hung for 10 s. clock.PauseWatch notices a paused virtual machine. Package transport probes a node's connected
// incarnation before it admits another.
//
// Only the Raft leader's verdict is in the partition map. A [View] puts a node's own verdicts beside the map.
package health
