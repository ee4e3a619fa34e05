// Package repository keeps restore points in an object store.
//
// Each point is read from a cut, a view of all partitions that contains every transaction entirely or not at all. A
// chain is a full backup and the increments that build on it. Chains share nothing, and only the newest chain grows.
//
// # Format
//
//	chain-000007/0000-20261226T140400.021Z-5c1e09aa.zst      a full backup, in the format of package backupfile
//	chain-000007/0000-20261226T140400.021Z-5c1e09aa.json     its manifest
//	chain-000007/0001-20261226T140500.018Z-e2407b13.zst      an increment
//	chain-000007/0001-20261226T140500.018Z-e2407b13.json
//	chain-000007/0001-20261226T140500.018Z-e2407b13.given-up empty: this point follows a Loss
//	chain-000007/0002-20261226T140600.020Z-90d3f6c8.pending  empty: this point is being written
//	chain-000006/0000-20261225T212400.019Z-77ab01fe.expired  empty: this chain is being deleted
//	chain-000007/0000-20261226T140400.021Z-5c1e09aa.verified empty: verified, but deleting older chains failed
//	pin-chain-000007-20261226T151000.000Z-3fa07c21           empty: a restore is reading this chain (pin.go)
//
// A name without its extension is a point's ID. It consists of the chain number, the index in the chain, the time of
// the cut, and a random number. A listing therefore shows all points, and no name is reused. The chain number and index
// order the points, even if the clock jumps. Objects with other names are never read or deleted.
//
// # Pieces
//
// A large full backup is written in pieces, each from its own cut. Meanwhile the previous chain keeps receiving
// increments.
//
//	chain-000008/pieces/0000-20261227T070000.310Z-1b6f22d0.zst   some partitions; has a manifest, like a point
//	chain-000008/pieces/0001-20261227T070031.544Z-c90a7e35.zst   changes to those partitions, and more partitions
//	chain-000008/0000-20261227T070102.108Z-4d81f7b2.zst          backupfile.PiecesNotice, then all partitions' changes
//
// Invariant: pieces 0 to N together hold their partitions exactly as of piece N's cut. Once the pieces cover all
// partitions, one more increment makes a full point. Its cut is opened after the previous chain's last point, so points
// stay in order.
//
// A piece cannot be restored by itself. Pieces without a full point are resumed if their chain has the highest number,
// and are otherwise garbage. Older releases ignore pieces, and reject the manifest of every point that depends on them.
//
// # Crashes
//
// A writer stores the pending marker, the data and the manifest, in that order, and then deletes the marker. Storing
// the manifest commits the point. Data without a manifest is garbage if it has a pending marker, and is otherwise
// reported as corruption. Similarly, a chain is marked as expired before any of its objects is deleted, and that marker
// is deleted last. The expired marker takes effect only once an object of the chain's first point is gone.
//
// # A writer that has lost its lock
//
// A bucket's lock is a lease, so a paused writer's request may arrive after another writer has taken over.
//
//   - A delayed delete was decided under the lock. Its object was garbage or in an expired chain, so no point depends
//     on it.
//   - A delayed put overwrites nothing. At worst it commits a second point with the same index, or a point whose data
//     the new writer has deleted as garbage. Each manifest names its parent, so a restore never mixes two branches. The
//     old writer reports failure because it cannot delete its marker, and the new writer starts another chain.
package repository
