// Package replica is the copy protocol: how the copies of a partition replicate writes, answer reads, catch
// up, and replace a primary that has failed. It follows PacificA (Lin et al., MSR-TR-2008-25). The nodes
// agree elsewhere on who has a copy (the map, by Raft). A write is done when all in-sync copies have stored
// it.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// A Node is the protocol state of all copies of one node. It is a pure state machine without goroutine, lock,
// clock or I/O. Inputs are maps, messages, ticks, client operations and finished work, each with the time.
// Outputs are Ready, Messages and Writes. So a scheduler with a seed can play any history of a whole cluster:
// see sim_test.go. A Node is not safe for concurrent use.
//
// Where things are:
//
//	node.go         Node: takes every input and passes it to the type that owns the state
//	output.go       what the caller must do: messages, writes, answers, jobs
//	copy.go         localReplica: the node's copy of one partition, its log, its removal, damage
//	primary.go      primary: a copy that is primary, in one term; recovery, commit, newest entries (window)
//	operations.go   writes and reads of clients at the primary
//	dedupe.go       dedupe: every write is carried out once, also when it is repeated after a failover
//	progress.go     progress: another copy as the primary sees it
//	transfer.go     how a copy that lacks something catches up, at both ends
//	lease.go        peer: the leases and promises between two nodes
//	probe.go        the large messages that show whether data reach a peer
//	failover.go     how a backup takes over; how writes are rescued that an old disk image lacks
//	clock.go        the time by which values expire, which the nodes share
//	reconfigure.go  the changes that a primary proposes: grow, hand over, shrink
//	drop_follower.go  when a follower is dropped from the in-sync set, and why
//	spread.go       when the in-sync set may shrink to one node or zone, and what happens if it may not
//	messages.go     what nodes say to each other, and how it is encoded
//	invariants.go   assertions
//	failpoints.go     rules that tests can leave out, to show that they notice
//
// Package health decides whether a node has failed or is slow. This package feeds it, and acts on its verdicts.
//
// The words are those of the glossary in package partition.
package replica
