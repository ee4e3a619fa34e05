// Package partition defines the types that all other packages share: IDs, peers, the partition map, log entries,
// records and operations. It also has the pure functions on them, such as Of (key to partition) and Plan (placement).
//
// It uses no disk, network, clock or goroutine, and imports no other package of this module. Values are immutable once
// shared (changing the map creates a new Map), so readers need no lock.
//
// # Glossary
//
// Cluster:
//
//   - node: one process with its data. It has a name, and an ID that is never reused.
//   - peer: a node that is in the partition map.
//   - cluster: the nodes that agree on one partition map through Raft. Raft replicates only this metadata, not keys. A
//     standalone node is a cluster of one.
//   - founder: one of the nodes that are configured to create a new cluster together.
//   - incarnation: a number that increases with each start of a node. Messages to an earlier incarnation are dropped.
//   - membership: a node's time in one cluster, from a join to a leave.
//   - generation: a node's sequence number for a membership. Stored replicas belong to a generation, so old replicas
//     can be kept while those of the next membership are built.
//   - feature level: the newest format that a release can read. A cluster runs at the lowest level among its peers.
//
// Placement:
//
//   - partition: one of the cluster's Q shards. Key k is in partition xxhash64(k) mod Q.
//   - partition map, or map: the peers, and a row for each partition with its primary, in-sync set and target. All
//     nodes see the same sequence of maps, some later than others.
//   - ring version: the version of the map. "Version" alone means the version of a value.
//   - target: the nodes that should hold a partition, the preferred primary first. Data moves until the in-sync set
//     equals the target.
//   - settled partition: a partition that has reached its target, so that no replica or role has to move.
//
// Replicas:
//
//   - replica: the data and log of one partition on one node.
//   - primary: the replica that serves reads and orders writes. "Leader" always means the Raft leader.
//   - in-sync set: the replicas that have every acknowledged write, like Kafka's ISR. Only they may become primary.
//   - follower: an in-sync replica other than the primary. "Backup" never means a replica.
//   - learner: a replica that is catching up to join the in-sync set.
//   - incomplete replica: a replica that lacks data, because of an unfinished transfer or corruption.
//   - detached replica: a replica that the map no longer lists. It is deleted when the primary agrees.
//   - transfer: a snapshot or delta that brings a replica up to date, sent in chunks of usually 256 KiB.
//   - unserved partition: a partition that no node can serve until an operator starts a node or gives up the data.
//
// Data and log:
//
//   - record: the state of one key, either a value or a tombstone. A tombstone keeps a joining node from resurrecting a
//     deleted value.
//   - timestamp: the version and ETag of a record, in microseconds since 1970. It strictly increases within a
//     partition.
//   - closed timestamp: a timestamp at or below which no partition will assign new timestamps. The map holds the
//     latest, and a changefeed can resume from it.
//   - entry: one write in a partition's log. Entries have consecutive sequence numbers, starting at 1.
//   - term: the tenure of one primary in one incarnation, numbered by the ring version at which it began. Messages of
//     an older term are ignored. Each partition has its own terms, unrelated to Raft's.
//   - entry ID: term and sequence, such as 7/300. Two logs that both have the entry 7/300 are equal up to it.
//   - epoch: the ring version at which a partition's primary, term or in-sync set last changed. Changing these is a
//     compare-and-swap on the epoch.
//   - commit sequence: the sequence up to which all in-sync replicas have stored the entries. Only committed entries
//     are visible.
//   - in-memory log tail: the newest entries of a log, which the primary keeps in memory with their values.
//   - journal: the keys of entries that were trimmed from a replica's log, in sequence order. Incremental backups read
//     it to find the changed keys.
//   - import: a write that keeps the record's original timestamp, as when a joining node merges its keys into the
//     cluster. The command "dht import" is unrelated: it is a client that uploads a file.
//   - rescue: a replica's import of acknowledged writes that the cluster lost when a disk was rolled back to an old
//     image.
//
// Exactly-once writes ("key" alone always means the key of a value):
//
//   - operation ID: identifies a write between nodes, so that a node's retry is not executed twice. It is stored in the
//     log.
//   - idempotency key: a string with which a client identifies a request, so that a retry through any node gets the
//     original response. The response is stored in a receipt.
//
// Transactions (package txn):
//
//   - operation: the part of a transaction that reads, checks or writes one key (txn.Operation).
//   - coordinator: the node that received the request. It stores nothing.
//   - attempt: one try by the coordinator to execute a transaction.
//   - step: a message of an attempt to a primary.
//   - anchor: the one key that a transaction does not lock, which is its lowest or a contended one. The primary of the
//     anchor's partition (the home partition) decides whether the transaction commits.
//   - intent: a stored lock on a key, with the write that takes effect if its attempt commits. Resolving an intent
//     applies or discards that write.
//   - receipt: the stored decision, like CockroachDB's transaction record. With an idempotency key it also holds the
//     response and a fingerprint, a hash of the operations that distinguishes a retry from a different request.
//   - hidden key: the key under which an intent or a receipt is stored. Clients can neither access nor list it.
//   - pair: two entries, a write and the change of a hidden key, that every replica stores atomically.
//   - optimistic read: how a read-only transaction avoids intents. A read round reads each key, and a validation round
//     confirms that no key has changed or has a pending write. The validation round is skipped if all keys are
//     settled: unchanged since a commit that the coordinator knew before the read round.
//   - barrier: a read's wait for the intent on its key.
//   - finishing an attempt: a primary's completion of an attempt whose coordinator is gone.
//
// Reading many keys:
//
//   - listing: keys in order, in pages that are each read at a different time.
//   - view: a replica's state at one point in time, which the store keeps readable until the view is closed.
//   - snapshot: all records of a view, for a backup or a transfer. A delta has only the keys changed after some entry.
//   - cut: one view of each partition, such that every transaction is included completely or not at all.
//   - changefeed: the stream of changed keys, called a watch in the API. Its checkpoint is the closed timestamp up to
//     which the client has received all changes.
//
// Parts of a node:
//
//   - core: the replication protocol as a pure state machine (package replica).
//   - host: runs the core with goroutines, clocks and the store. The host's pacer throttles background work.
//   - router: finds the primary for a request, and retries.
//   - lane: one of the connections between two nodes. Separate lanes keep small messages from queuing behind large
//     ones.
//   - slot: the number that prefixes all keys of one replica in the store. It is never reused. (In the placement
//     algorithm, a slot is a replica or primary role to be assigned to a node.)
//   - witness: an empty file whose name records how much of Pebble's manifest or WAL was synced. It distinguishes
//     corruption from a torn write.
//   - overrun: how much longer than its interval a round of a periodic job takes.
//
// Clients:
//
//   - multiplexed call: a request that a client sends together with other concurrent requests over one multiplexed
//     connection to a node (package httpapi/frame).
//   - concurrency limiter: the Go client's adaptive limit on the calls in flight to one node. Under overload, excess
//     calls wait in the client instead of at the node.
//
// Results of a request, from the primary up to the client:
//
//   - outcome: what a write did (Outcome). kv.WriteResult is the service layer's equivalent.
//   - result: what a read found (Result), or what one operation of a transaction read or wrote (txn.Result).
//   - completion: the core's notice to its host that a request has finished waiting (replica.Completion).
//   - reply: what a primary returns for a transaction step (txn.Reply).
//   - response: everything returned for an RPC, a transaction (txn.Response) or an HTTP request. record.Answer is one
//     line of the HTTP response to a batch.
//
// Failures and role changes:
//
//   - down: marked as unresponsive in the map by the Raft leader.
//   - suspect: considered failed by this node, which has missed the peer's heartbeats.
//   - unreachable: a connection or call to the peer fails.
//   - slow node: a node that works, but whose disk, network or pauses delay requests far more than its peers' do.
//     "Degraded" describes only the cluster.
//   - bypass: dropping a slow node from the in-sync sets that can spare it, so that writes do not wait for it. The node
//     still receives every entry as a learner.
//   - fenced node: a node that has stopped Raft, replication and serving keys, because its partition map diverged from
//     that of a majority of the voters. It keeps its data for the operator.
//   - lease: a primary's right to serve reads. Each follower grants it for 1.2 s at a time.
//   - takeover delay: the 1.6 s after each lease grant in which the follower will not take over.
//   - failover, or takeover: a follower replaces a primary that it suspects.
//   - recovery: a new primary makes the logs of all in-sync replicas equal before it serves.
//   - confirmation: another node's report that a peer has failed. An in-sync set needs a confirmation to shrink to one
//     node or zone.
//   - handover: a primary passes its role to another replica, without a pause.
//   - draining: a node hands over its primaries, because it is about to stop or its disk is nearly full.
//
// The four clocks:
//
//   - monotonic clock: local, never jumps, and keeps running while the machine sleeps. Leases use it.
//   - raw wall clock: the machine's wall clock, which may be wrong and may jump.
//   - trusted wall clock: the raw wall clock, as far as it is plausible (cmd/internal/clock). Timestamps follow it.
//   - TTL clock: shared by all nodes through heartbeats, and never goes backwards. Expiry times use it (Time).
//
// # Older words
//
// JSON fields, metrics and stored names cannot change, so some use an older word. So do the Go fields that hold them.
//
//	"stamp"            timestamp
//	"version"          ring version, in the map and the status
//	"table"            the rows of the partition map
//	"copy", "copies"   replica
//	"silent"           down
//	"damaged"          corrupt
package partition
