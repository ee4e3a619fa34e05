// Package replica is the replication protocol: how the replicas of a partition commit writes, serve reads, catch up,
// and replace a failed primary. It follows PacificA (Lin et al., MSR-TR-2008-25). Raft agrees elsewhere on the
// partition map, which names each primary and in-sync set. A write commits when all in-sync replicas have stored it.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// A [Node] is the protocol state of all replicas on one node. It is a pure state machine without goroutine, lock,
// clock or I/O. Its inputs are maps, messages, ticks, client operations and finished work, each with the time. Its
// outputs are [Node.Ready], [Node.Messages] and [Node.Writes]. So a seeded scheduler can simulate any history of a
// whole cluster: see sim_test.go. A Node is not safe for concurrent use.
//
// The state forms a tree:
//
//	Node                  node.go
//	├─ peer               peer.go       for each other node: leases, flow control, health
//	└─ localReplica       replica.go    for each partition on this node: its log
//	   └─ primary         primary.go    while it leads, for one term
//	      ├─ logTail      log_tail.go   the newest entries
//	      └─ progress     progress.go   for each other replica
//
// A write passes through write.go (checks), dedupe.go (exactly once), evaluate.go (operation to entry), replicate.go,
// follower.go and commit.go. A read needs only read.go and lease.go. The other topics:
//
//	the caller's side    config.go, ready.go, job.go, errors.go, changefeed.go, status.go, blockers.go
//	between nodes        messages.go, codec.go, outbox.go, path_probe.go, indirect_probe.go, ttl_clock.go
//	a primary fails      failover.go, succession.go, recovery.go
//	a follower fails     drop_follower.go, failure_domains.go
//	a node is slow       bypass.go
//	a disk fails         corruption.go, rollback.go, rescue.go
//	replicas move        reconfigure.go, drain.go, removal.go
//	catching up          transfer.go, transfer_receiver.go, repair_order.go, retention.go
//	transactions         txn_intents.go, txn_commit.go, txn_barrier.go, txn_optimistic_read.go, txn_stuck_locks.go
//	self-checks          invariants.go
//
// Package health decides whether a node has failed or is slow. This package feeds it, and acts on its verdicts.
//
// Package partition has the glossary.
package replica
