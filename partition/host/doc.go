// Package host runs the copies of one node around the protocol core (package replica). It answers the
// requests of clients and other nodes to the primaries on this node.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// It knows goroutines, time and the store, and does what the core asks for in the right order. It knows no
// sockets, Raft or HTTP. Connections are behind Net, the map and its changes behind Cluster. Package router
// finds the primary for a request. If that is this node, the router calls Host.Execute.
//
// # The parts
//
// Type Host connects the parts, and passes them what comes from outside. Each part owns its state:
//
//	primary.go     primary      reads and writes single keys; batch.go: many keys together
//	await.go       awaits       wait until a key changes
//	poll.go        polls        tell feeds what has changed
//	listing.go     listings     make pages of keys; count.go: count keys; readahead.go: their cache
//	backup.go      backups      read a partition as it was at one moment
//
//	committer.go   committer    stores what the core writes, many writes with one fsync
//	               sender       sends the core's messages
//	transfer.go    transfers    read what copies on other nodes lack
//	pacer.go       pacer        slows transfers, backups and restores while clients suffer; clients.go times those
//	rescue.go      rescuer      writes records again that the cluster has lost and this node still has
//	expiry.go      expirer      removes values whose time to live has ended
//	               sweeper      removes tombstones that are not needed any more
//	health.go                   publishes which nodes are slow, and logs why replicas were dropped
//
//	copies.go      copies       the copies in the store
//	core.go        lockedCore   the core with its lock, and the operations that wait for its answers
//	               watched      who else learns of what is committed: clients that wait, and feeds
//	clock.go       ttlClock  the time by which values expire, and the clock of the leases
//
// # Concurrency
//
// lockedCore.mu guards the core. It is held for microseconds, never over I/O or a wait. Every input goes
// through lockedCore.do. Host.dispatch then gives the core's output to the goroutines that do the work. Open
// starts all of them:
//
//	sender.run, committer.run, pacer.run, rescuer.run, expirer.run
//	transfers.runChunked  starts a goroutine for each transfer
//	transfers.runRecovery reads for recoveries; two goroutines
//	arrivals.run          holds chunks back while compactions are behind
//	Host.proposeChanges   proposes changes of the map
//	Host.watchMap         takes in new maps
//	Host.tick             tells the core the time, 10 times a second, and ends what has waited for too long
//	expirer.pruneIndex    forgets the ends of values that were replaced or renewed
//	Host.logOwnHealth, Host.logDrops
//	sweeper.sweep
//	copies.scrub          looks for further damage where some was found
//	copies.trimCompactedLogs      keeps the compacted logs within their bounds
//
// Close stops them and waits. Each request of another node runs in its own goroutine (Host.Serve). Only small
// reads in memory and plain writes begin in the goroutine that reads the connection (Host.ServeAtOnce).
package host
