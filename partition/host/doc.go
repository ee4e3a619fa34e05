// Package host runs the replicas of one node. It wraps the protocol core (package replica), which is a pure state
// machine, with goroutines, clocks and the store, and it executes the requests for which this node is the primary.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// It knows no sockets, Raft or HTTP. Connections are behind Net, and the partition map is behind Cluster. Package
// router finds the primary for a request. If that is this node, the router calls Host.Execute.
//
// # Files
//
// Host (host.go, config.go) wires the parts together. Each part owns its state.
//
// Requests:
//
//	client_requests.go  the door for this node's clients, to the router
//	rpc_server.go       dispatches RPCs; reply_memory.go limits the memory of large responses
//	executor.go         reads and writes of single keys; batch.go: of many keys
//	key_wait.go         long polls for a key, and the queue for a lock
//	changefeed.go       long polls for changes under a prefix; changefeed_read.go reads them from the log, and
//	                    changefeed_resume.go finds a checkpoint there; changefeed_prefixes.go remembers their prefixes
//	listing.go          pages of keys, by listing_index.go, or by listing_partitions.go and readahead.go; count.go counts
//	listing_waits.go    how a page waits for intents and pending writes
//	snapshot.go         point-in-time reads of a partition, for backups; snapshot_cut.go: of all, for consistent ones
//	view_registry.go    keeps the views of both open between requests; view_lock.go: while a page is read
//	snapshot_changes.go reads what has changed since an earlier cut; journal.go keeps the journals for that
//
// Transactions (package txn has the protocol):
//
//	txn_steps.go        executes their steps; txn_barrier.go makes reads wait for intents
//	txn_look.go         reads for those that take no locks
//	txn_finish.go       finishes those whose coordinators are gone; txn_receipts.go deletes expired receipts
//
// Replication:
//
//	locked_core.go      the core and its lock
//	inflight.go         operations that wait for the core, and the limits on their bytes
//	backlog.go          refuses writes for a replica that is seconds behind
//	waits.go            samples what they wait for, for the slow log
//	watcher.go          commit notifications, for key waits and changefeeds
//	committer.go        group commit: stores the core's writes, many with one fsync
//	sender.go           sends the core's messages; receiver.go takes in those of peers
//	partition_map.go    adopts new maps, and proposes the core's changes to Raft
//	transfer.go         reads what replicas on other nodes lack; transfer_chunks.go builds the chunks
//	chunk_admission.go  delays incoming chunks while compactions are behind
//	pacer.go            throttles transfers, backups and restores by client latency
//	lost_writes*.go     rewrites records that the cluster has lost and this node still has
//	lease_clock.go      the clock of leases (boottime_*.go), and the detection of clock stalls
//	disk_watchdog.go    notices that a write or a read hangs
//	health.go           publishes degraded nodes, and logs why replicas were dropped
//
// Stored data:
//
//	replicas.go         the replicas in the store; view.go: one of them at a point in time
//	indexer.go          builds and sweeps the key index, and drops it when space runs short
//	damage.go           has corrupt replicas replaced, and ends a node that cannot write; scrubber.go looks for damage
//	compare.go          compares the replicas of each partition daily; compare_page.go: one page, which each replica
//	                    hashes by compare_digest.go; compare_findings.go keeps the keys that differ
//	ttl_expiry.go       deletes expired values; ttl_clock.go: their clock; ttl_renewal.go: renewals of large ones
//	ttl_index.go        finds due keys; ttl_pace.go: how many at a time; ttl_prune.go: removes stale index entries
//	prefetch.go         lets a loop's reads wait for the disk together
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
//	rescuer.run, rescuer.reportProofs, scrubber.run
//	transfers.runChunked    starts a goroutine for each transfer
//	finisher.run             starts a goroutine for each transaction that it finishes
//	transfers.runRecovery   reads for recoveries; two goroutines
//	Host.watchMap, Host.proposeChanges
//	Host.logOwnHealth, Host.logDrops, Host.boundJournals, Host.stepAsideIfDamaged
//	Host.tick               10 times a second: drives the core's timers, and enforces timeouts
//	indexer.supervise       5 times a second: compares the key index with the free space
//	expirer.pruneIndex, sweeper.sweep, receiptSweeper.sweep, cuts.sweep, replicas.repair, replicas.keepUpStore    on timers
//	ttlClock.save, replicas.refreshSegmentFilter, comparer.run    likewise
//
// Close stops them and waits. Each request from another node has a goroutine to itself (Host.Serve). Only small
// reads in memory and blind writes start in the goroutine that reads the connection (Host.ServeAtOnce).
package host
