// Package host runs the replicas of one node. It wraps the protocol core (package replica), which is a pure state
// machine, with goroutines, clocks and the store, and it executes the requests for which this node is the primary.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// The package does not use sockets, Raft or HTTP directly. Connections are behind Net, and the partition map is behind
// Cluster. Package router finds the primary for a request. If that is this node, the router calls Host.Execute.
//
// # Files
//
// Each part owns its state. The prefix of a file names its subject:
//
//	host         Host, which wires the parts together; the pacer, which throttles background work by client latency
//	request      requests of this node's clients, and RPCs of its peers: single keys, batches, long polls for a key or a
//	             lock, deletes by prefix, and the memory of responses
//	listing      pages and counts of keys, from the key index or from each partition
//	changefeed   long polls for the changes under a prefix, which serve watches
//	txn          the steps of transactions, and finishing abandoned ones; package txn has the protocol
//	ttl          the TTL clock, renewals, and the deletion of expired values
//	backup       point-in-time views of partitions, consistent views of all of them (cuts), and the journals of changes
//	replication  the core and its lock, group commit, messages between replicas, new maps, the clock of leases, the limits
//	             on writes in flight, and rewriting records that the cluster has lost
//	transfer     sending a replica what it lacks, and delaying incoming chunks while compactions are behind
//	store        the replicas in the store, and their upkeep: the key index, corruption, tombstones and a hung disk
//	compare      the daily comparison of each partition's replicas
//	status       what the host reports, including slow nodes
//	support      general helpers, such as queues and concurrent reads
//	bench        benchmarks
//	harness      the tests' fakes. Most tests run a whole cluster in simulated time
//
// # Concurrency
//
// lockedCore.mu guards the core. It is held for microseconds, never across I/O or a wait. After each input,
// Host.dispatch hands the core's output to the goroutines that do the work. Host.start starts all of them:
//
//	sender.run, committer.run, pacer.run, expirer.run, chunkAdmission.run, indexer.run
//	rescuer.run, rescuer.reportRollbacks, scrubber.run
//	transfers.runChunked    starts a goroutine for each transfer
//	finisher.run            starts a goroutine for each transaction that it finishes
//	transfers.runRecovery   reads for recoveries; two goroutines
//	Host.watchMap, Host.proposeChanges
//	Host.logOwnHealth, Host.logDrops, Host.boundJournals, Host.exitIfWritesBlocked
//	Host.tick               10 times a second: drives the core's timers, and enforces timeouts
//	indexer.supervise       5 times a second: compares the key index with the free space
//	expirer.pruneIndex, sweeper.sweep, receiptSweeper.sweep, cuts.sweep, replicas.repair, replicas.maintainStore    on timers
//	ttlClock.save, replicas.refreshSegmentFilter, comparer.run    on timers
//
// Close stops them and waits. Each request from another node has a goroutine to itself (Host.Serve). Only small reads
// in memory, blind writes and the validation rounds of optimistic reads start in the goroutine that reads the
// connection (Host.ServeAtOnce).
package host
