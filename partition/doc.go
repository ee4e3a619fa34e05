// Package partition has the types that all other packages share: IDs, peers, the partition map, log entries, records
// and operations. It also has the pure functions on them, such as Of (key to partition) and Plan (placement).
//
// It uses no disk, network, clock or goroutine, and imports nothing of this module. Values are immutable once
// shared: a change of the map makes a new Map. So readers need no lock.
//
// # Glossary
//
// Cluster:
//
//   - node: one process with its data. It has a name, and an ID that is never reused.
//   - peer: a node that is in the partition map.
//   - cluster: the nodes that agree on one partition map, by Raft. Raft replicates only this metadata, no keys. A
//     standalone node is a cluster of one.
//   - incarnation: a number that rises with each start of a node. Messages to an earlier incarnation are dropped.
//   - membership: a node's time in one cluster, from a join to a leave.
//   - generation: the number of a membership on its node. Stored replicas belong to a generation, so the old ones
//     can stay while those of the next membership are built.
//   - feature level: the newest format that a release can read. A cluster runs at the lowest level of its peers.
//
// Placement:
//
//   - partition: a shard, one of Q. Key k is in partition xxhash64(k) mod Q.
//   - partition map, or map: the peers, and a row for each partition with its primary, in-sync set and target. All
//     nodes see the same sequence of maps, some later than others.
//   - ring version: the version of the map. "Version" alone means that of a value.
//   - target: the nodes that should hold a partition, the preferred primary first. Data moves until the in-sync set
//     equals the target.
//
// Replicas:
//
//   - replica: the data and log of one partition on one node.
//   - primary: the replica that serves reads and orders writes. "Leader" always means Raft's.
//   - in-sync set: the replicas that have every acknowledged write, like Kafka's ISR. Only they may become primary.
//   - follower: an in-sync replica other than the primary. A backup is a file.
//   - learner: a replica that is catching up to join the in-sync set.
//   - incomplete replica: one that lacks data, because of an unfinished transfer or damage.
//   - detached replica: one that the map no longer lists. It is deleted when the primary agrees.
//   - transfer: brings a replica up to date, by a snapshot or a delta, in chunks of usually 256 KiB.
//   - unserved partition: no node can serve it until an operator starts a node or gives up the data.
//
// Data and log:
//
//   - record: the state of one key, a value or a tombstone. A tombstone keeps a joining node from resurrecting a
//     deleted value.
//   - timestamp: the version and ETag of a record, in microseconds since 1970. It rises strictly within a partition.
//   - closed timestamp: no partition will assign a timestamp at or below it. The map has the latest one, and a
//     changefeed can resume from it.
//   - entry: one write in a partition's log. Its sequence numbers it: 1, 2, 3, without gaps.
//   - term: the tenure of one primary in one incarnation, numbered by the ring version at which it began. Messages
//     of an older term are ignored. Each partition has its own terms, which are not Raft's.
//   - entry ID: term and sequence, such as 7/300. Two logs that both have the entry 7/300 are equal up to it.
//   - epoch: the ring version at which a partition's primary, term or in-sync set last changed. A change of the
//     partition is a compare-and-swap on its epoch.
//   - settled: a partition has reached its target, so no replica or role has to move.
//   - commit sequence: the entries up to it are stored on all in-sync replicas. Only those are visible.
//   - window: the newest entries of a log, which the primary keeps in memory with their values.
//   - import: a write of a record that keeps the timestamp which it already has, as when a joining node brings its
//     keys. "dht import" is another thing: a client that sends the content of a file.
//   - rescue: a replica imports the acknowledged writes that the cluster has lost in the rollback of a disk.
//
// Exactly once. "Key" alone always means the key of a value.
//
//   - operation ID: names a write between nodes, so that a node's retry is not executed twice. It is in the log.
//   - idempotency key: a text by which a client names its request, so that its retry, through any node, gets the first
//     response. It names a receipt.
//
// Transactions (package txn):
//
//   - line: one operation of a transaction, on one key.
//   - coordinator: the node that took the request. It stores nothing.
//   - attempt: one try of the coordinator. A step is one of its messages to a primary.
//   - anchor: the transaction's lowest key. The primary of its partition, the home, decides whether it commits.
//   - intent: a stored lock on a key, with the write that takes effect if its attempt commits. To resolve it is to
//     execute or discard that write.
//   - receipt: the stored decision, like CockroachDB's transaction record. With an idempotency key it also has the
//     response, and a fingerprint: a hash of the lines, which tells a retry from another request.
//   - hidden key: the key under which an intent or a receipt is stored. Clients can neither name nor see it.
//   - pair: a write and the change of a hidden key, as two entries that every replica stores atomically.
//   - look: a read-only transaction's question to a primary, whether a key is at rest. The first look also reads the
//     key, and the second confirms that it has not changed. So the transaction needs no intents.
//   - barrier: a read's wait for the intent on its key.
//   - finish: a primary commits or aborts an attempt whose coordinator is gone.
//
// Reading many keys:
//
//   - listing: keys in order, by pages that are each read at their own moment.
//   - view: a replica as it was at one moment, which the store keeps readable until it is closed.
//   - snapshot: all records of a view, for a backup or a transfer. A delta has only the keys that changed after an entry.
//   - cut: a view of each partition, with every transaction in all of them or in none.
//   - changefeed: the stream of changed keys. Its checkpoint is the closed timestamp up to which a client has all.
//
// Parts of a node:
//
//   - core: the replication protocol as a pure state machine (package replica).
//   - host: runs the core with goroutines, clocks and the store. Its pacer throttles background work.
//   - router: finds the primary for a request, and retries.
//   - lane: one of the connections between two nodes, so that small messages do not queue behind large ones.
//   - witness: an empty file whose name says how much of Pebble's manifest or WAL was synced. It tells damage from a
//     torn write.
//   - overrun: how much longer than its interval a round of a periodic job takes.
//
// What comes back from a request, from the primary up to the client:
//
//   - outcome: what a write did (Outcome). kv.WriteResult is the same in the terms of the service layer.
//   - result: what a read found (Result), or a line, which may read or write (txn.Result).
//   - completion: the core's notice to its host that a request has finished waiting (replica.Completion).
//   - reply: what a primary returns for a step (txn.Reply).
//   - response: all that comes back for an RPC, a transaction (txn.Response) or an HTTP request. record.Answer is one
//     line of the HTTP response to a batch.
//
// Failures and role changes:
//
//   - down: marked so in the map by the Raft leader.
//   - suspect: this node has missed the peer's heartbeats.
//   - unreachable: a connection or call to the peer fails.
//   - lease: a primary's right to serve reads. Each follower grants it for 1.2 s at a time.
//   - takeover delay: the 1.6 s after each lease grant in which the follower will not take over.
//   - failover, or takeover: a follower replaces a primary that it suspects.
//   - recovery: a new primary makes the logs of all in-sync replicas equal, before it serves.
//   - second opinion: another node's word that a peer has failed. An in-sync set needs one to shrink to one node or zone.
//   - handover: a primary passes its role to another replica, without a pause.
//   - draining: a node hands over its primaries, because it is about to stop or its disk is nearly full.
//
// The four clocks:
//
//   - monotonic: local, never jumps, and keeps running while the machine sleeps. Leases run on it.
//   - raw wall: the machine's wall clock, which may be wrong and may jump.
//   - trusted wall: the raw wall clock as far as it is plausible (cmd/internal/clock). Timestamps follow it.
//   - TTL clock: shared by all nodes through heartbeats, and never goes back. Values expire by it (Time).
//
// # Released names
//
// Some exported names, JSON fields and metrics are older than these terms, and stay for compatibility:
//
//	Stamp                       timestamp
//	Version                     ring version
//	Copy, Copies, "copies"      replica
//	Silent                      down
//	Op.KeepEnd, Entry.Ended     "end" is expiry
//	Entry.Import                keeps an earlier timestamp: also a renewal, an expiry or a resolved intent
//	Feed                        changefeed; users call it a watch
package partition
