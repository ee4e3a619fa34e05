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
// Host (host.go, config.go) wires the parts together. Each part owns its state.
//
// Requests:
//
//	client_requests.go  passes the requests of this node's clients to the router
//	rpc_server.go       dispatches RPCs; reply_memory.go limits the memory of large responses
//	rpc_values.go       charges smaller values in responses to their peer's share of memory (reply_shares.go)
//	executor.go         reads and writes of single keys; batch.go handles batches
//	key_wait.go         long polls for a key, and the queue for a lock
//	changefeed.go       long polls for changes under a prefix; changefeed_read.go reads them from the log, and
//	                    changefeed_resume.go finds a checkpoint there; changefeed_prefixes.go remembers their prefixes
//	listing.go          builds pages of keys from the key index (listing_index.go) or from each partition
//	                    (listing_partitions.go, cached by readahead.go); count.go counts keys
//	listing_waits.go    how a page waits for intents and pending writes
//	snapshot.go         point-in-time reads of a partition, for backups
//	snapshot_cut.go     transactionally consistent views of all partitions (cuts)
//	view_registry.go    keeps backup views open between requests; view_lock.go protects them during reads
//	snapshot_changes.go reads what has changed since an earlier cut; journal.go keeps the journals for that
//
// Transactions (package txn has the protocol):
//
//	txn_steps.go        executes transaction steps; txn_barrier.go makes reads wait for intents
//	txn_optimistic.go   optimistic reads, for read-only transactions
//	txn_finish.go       finishes abandoned transactions; txn_receipts.go deletes expired receipts
//
// Replication:
//
//	locked_core.go      the core and its lock
//	inflight.go         operations that wait for the core, and the limits on their bytes
//	backlog.go          rejects writes for a replica that is seconds behind
//	waits.go            samples what operations wait for, for the slow log
//	watcher.go          commit notifications, for key waits and changefeeds
//	committer.go        group commit: stores the core's writes, many with one fsync
//	sender.go           sends the core's messages; receiver.go receives peers' messages
//	partition_map.go    adopts new maps, and proposes the core's changes to Raft
//	transfer.go         reads what replicas on other nodes lack; transfer_chunks.go builds the chunks
//	chunk_admission.go  delays incoming chunks while compactions are behind
//	pacer.go            throttles transfers, backups and restores by client latency
//	lost_writes*.go     rewrites records that the cluster has lost and this node still has
//	lease_clock.go      the clock of leases (boottime_*.go), and the detection of clock stalls
//	disk_watchdog.go    notices that a write or a read hangs
//	health.go           publishes slow nodes, and logs why replicas were dropped
//
// Stored data:
//
//	replicas.go         the replicas in the store; view.go reads a point-in-time view of one
//	indexer.go          builds and sweeps the key index, and drops it when space runs short
//	corruption.go       reports corrupt replicas, and stops a node that cannot write; scrubber.go finds corruption
//	compare.go          compares the replicas of each partition daily; compare_page.go compares one page,
//	                    compare_digest.go hashes it, and compare_findings.go tracks the keys that differ
//	ttl_expiry.go       deletes expired values; ttl_clock.go reads the TTL clock; ttl_renewal.go renews large values
//	ttl_index.go        finds expired keys; ttl_pace.go sets the deletion rate; ttl_prune.go removes stale index entries
//	prefetch.go         runs a loop's disk reads concurrently
//	tombstone_sweep.go  removes tombstones that are no longer needed
//	overrun.go          measures how far the pruning and the sweep of receipts are behind
//
// Most tests run a whole cluster in simulated time. Their fakes and helpers are in harness_*_test.go.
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
