// Package storage is a node's local store: the data and replication logs of all its replicas, and the node's own
// metadata. It is one Pebble database or, without a directory, a set of maps in memory (package storage/memory).
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// Each replica has a slot: a number that prefixes all its keys and is never reused. A replica consists of its data,
// its log (entries without their values), a base record that says where the log starts and, while it is incomplete,
// a record of what is missing. The catalog maps a generation (one membership of the node in a cluster) and a
// partition to the slot. Moving a replica to the next generation therefore rewrites no data. An ordinary write sets
// two keys: the data record and the log record. A new key also gets an entry in the key index (index.go).
//
// In this package "log" is always a replica's replication log. Pebble's write-ahead log is "the WAL", and a "table"
// is an sstable.
//
// Atomicity and durability: after a crash the store has all of a Batch or none of it. If it has a batch, it also has
// all batches committed before. With a directory, a batch is on disk when Commit returns nil. The store is fail-stop:
// after the first failed write or fsync every call returns ErrFailed, Options.Fatal is called, and the files stay as
// they were at that moment.
//
// Corruption: every value has a checksum, and so has every block of Pebble's files. A checksum mismatch in a table, or a
// persistent read error (read_retry.go), returns ErrCorrupt, and the caller replaces the replica from another node. Scrub
// looks for corruption, and Repair removes it (corruption.go). Open rejects a corrupt manifest (manifest_witness.go), and
// a corrupt or missing WAL that was closed (wal_witness.go). One kind of corruption looks like a crash: Pebble may take a
// corrupt record anywhere in its newest WAL for a torn write. So after a crash, a flipped bit there can lose the later
// writes without an error. The other in-sync replicas still have them.
//
// Concurrency: a Store and a View are safe for concurrent use. A Batch belongs to one goroutine. Batches that change
// the same replica must be committed one after the other. A batch costs one fsync, however many writes it has.
//
// The package does not know the replication protocol, the partition map or other nodes. It checks only that the
// sequences of a log have no gap and that its terms never decrease.
//
// # Formats
//
// A key is
//
//	slot 8 | kind 1 | rest
//
// with big-endian numbers. Values are encoded by package wire: numbers are varints, and byte strings are
// length-prefixed.
//
// Slot 0 belongs to the node:
//
//	kind 1  format                                -> version
//	kind 2  next slot                             -> slot
//	kind 3  catalog    generation 8, partition 4  -> slot | origin cluster | origin timestamp
//	kind 4  metadata   name                       -> the caller's bytes
//	kind 5  large      key group 4                -> nothing; absent: no key in it has several segments
//	kind 6  medium     key group 4                -> nothing; absent: no key in it has a single segment
//	kind 7  key index                             -> see below; absent: there is none; from feature level 7 on
//
// The key index has a slot to itself, a new one each time that it is created:
//
//	kind 16 entry      key                        -> twice the slot in which the key has a value, plus 1 if that may expire
//
// Any other slot is a replica:
//
//	kind 0  compacted  key                        -> sequence of its last change; from feature level 4 on
//	kind 1  base                                  -> see below
//	kind 2  missing                               -> see below; absent: the replica is complete
//	kind 3  log        sequence 8                 -> see below
//	kind 4  data       key                        -> see below
//	kind 5  tombstones key                        -> nothing
//	kind 6  expiries   time 8, key                -> nothing
//	kind 7  segments   key, index 4               -> see below
//	kind 8  hidden     key without its prefix     -> a data record; from feature level 5 on (hidden.go)
//	kind 9  journal    last sequence 8            -> see below; from feature level 7 on (journal.go)
//
// Kinds 5 and 6 are indexes, and both may have stale entries. The tombstone index lists the keys that got a tombstone
// and whose record was not deleted since; some may have a value again. The expiry index lists the keys that had a
// value with that expiry; on disk, some may be deleted or overwritten.
//
// Key index record. The build resumes at the given key (the rest of the record) in the replica with the build's slot. The
// build is complete if that slot is the index's own. A new index format would need new kinds and a new feature level:
//
//	generation | slot | dropped replicas whose entries may remain | the build's slot | key
//
// Base record: the ID of the entry before the first one in the log (zeros if there is none), then the Timestamp and
// Commit of the replica's position. If the log has a compacted part (compacted_log.go), its size and terms follow:
//
//	sequence | term | timestamp | commit | [entries | bytes | number of terms | for each: term, first sequence]
//
// Missing (partition.Missing):
//
//	flags 1 (bit 0: everything) | after | number of keys | keys
//
// Log record, where commit is the commit sequence known when it was written, and the key takes the rest:
//
//	kind 1 | flags 1 (bit 0: import, bit 1: existed, bit 2: sum) | term |
//	operation: node, incarnation, counter | timestamp | commit | [sum] | key
//
// Journal block, where an offset is the sequence of the key's last change, less the sequence before the block:
//
//	crc 4 | term and sequence before it | last term and sequence | number of keys | for each: offset, key
//
// Data record, with big-endian numbers, where crc is the CRC-32C (Castagnoli) of all that follows it:
//
//	crc 4 | timestamp 8 | flags 1 | [expires 8] | value
//	flags: bit 0: tombstone, bit 1: expires, bit 2: segmented, bit 3: the value has its own checksum
//
// Unused flag bits are zero. A record that has one set is corrupt.
//
// On disk, a large value (more than 64 KiB) is stored in segments of that size, indexed from 0. The data record has
// its length instead, in 4 bytes. This has three reasons:
//
//   - A reader of the record knows how much memory the value takes before it reads the value.
//   - A reader that needs only the record, for example to evaluate a condition, need not read 16 MiB.
//   - No Pebble block is ever large. A flush or compaction takes several times the memory of its largest block, and
//     Pebble spends minutes examining a corrupt one of 16 MiB.
//
// A medium value (more than 4 KiB) is also stored outside its record, as a single segment, so that listing keys reads
// no block that is filled by one value. Earlier releases stored medium values inline. Both forms are valid.
//
// A segment, with the timestamp of its record:
//
//	crc 4 | timestamp 8 | bytes
//
// In memory, a large value stays contiguous. It is preceded by a 4-byte checksum of its own, and the record's crc
// covers only the bytes up to and including that checksum. So here, too, the record can be read without the value.
package storage
