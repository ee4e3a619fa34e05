// Package repository keeps restore points in an object store.
//
// A chain is a full backup and the increments that build on it. Chains share nothing, and only the newest one grows.
//
// # Format
//
//	chain-000007/0000-20261226T140400.021Z-5c1e09aa.zst      a full backup, as package backupfile describes it
//	chain-000007/0000-20261226T140400.021Z-5c1e09aa.json     its manifest
//	chain-000007/0001-20261226T140500.018Z-e2407b13.zst      an increment
//	chain-000007/0001-20261226T140500.018Z-e2407b13.json
//	chain-000007/0001-20261226T140500.018Z-e2407b13.given-up empty: this point follows a Loss
//	chain-000007/0002-20261226T140600.020Z-90d3f6c8.pending  empty: this point is being written
//	chain-000006/0000-20261225T212400.019Z-77ab01fe.expired  empty: this chain is being deleted
//	chain-000007/0000-20261226T140400.021Z-5c1e09aa.verified empty: read back for a deletion that then failed
//	pin-chain-000007-20261226T151000.000Z-3fa07c21           empty: a restore reads this chain (pin.go)
//
// A name without its extension is a point's ID: the chain, the index in it, the time of the cut, and a random number. So
// a listing shows all points, and no name is used twice. The two numbers order the points, whatever the clock does.
// Objects with other names are never read or deleted.
//
// # Pieces
//
// A large full backup is made in pieces, each from a cut of its own, while the previous chain goes on growing:
//
//	chain-000008/pieces/0000-20261227T070000.310Z-1b6f22d0.zst   some partitions; with a manifest, like a point
//	chain-000008/pieces/0001-20261227T070031.544Z-c90a7e35.zst   their changes, and some more partitions
//	chain-000008/0000-20261227T070102.108Z-4d81f7b2.zst          the changes of all, after backupfile.PiecesNotice
//
// Invariant: the pieces up to any one hold their partitions exactly as of its cut. So once they have all partitions, an
// increment on them is a full point. Its cut is opened after the last point of the previous chain, which keeps the order.
//
// A piece is no point. Pieces without a point are resumed if their chain has the highest number, and otherwise garbage.
// Older releases do not see pieces, and refuse the manifest of every point that needs them.
//
// # Crashes
//
// A writer stores the pending marker, the data and the manifest, in this order, and then deletes the marker. The manifest
// is the commit point. Data without a manifest is garbage if it has a marker. Otherwise its manifest was lost, which is
// reported. Likewise a chain is marked as expired before its first object is deleted, and that marker goes last. It
// counts only once the chain's first point has lost an object.
//
// # A writer that has lost its lock
//
// A lock in a bucket is a lease, so a request of a paused writer may arrive after another writer has taken over.
//
//   - A late delete was decided under the lock. Its object was garbage or in an expired chain, and nothing builds on those.
//   - A late put replaces nothing. At worst it commits a second point with the same index, or one whose data the new writer
//     has deleted as garbage. Each manifest names its parent, so no restore mixes two branches. The former writer reports
//     no success, since it cannot delete its marker, and the new one starts another chain.
package repository
