// Package storage keeps all copies of one node, and what the node must remember of itself. It uses one Pebble
// database, or, without a directory, memory (package storage/memory).
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// Store has the copies, each under a slot. A slot is a number that begins the copy's keys and is never used
// for another copy. A copy is its data, the log of its entries (without their values), a base record that
// says where the log begins, and, as long as it is incomplete, what it lacks. The directory maps a generation
// (one membership of the node in a cluster) and a partition to the slot. So moving a copy to the next
// generation changes only the directory and the base record. An ordinary write is two keys, data and log.
//
// Atomicity and durability: after a crash the store has either all of a Batch or nothing of it. If it has a
// batch, it also has all that were committed before. With a directory, a batch is on disk when Commit returns
// nil. After the first failed write or fsync the Store does nothing more. Every call returns ErrFailed,
// Options.Fatal is called, and the files stay as they were at that moment.
//
// Damage: every value has a checksum, and so has every block of Pebble's files. A read of something damaged,
// or of a table of which the disk cannot read a part, returns ErrCorrupt, and the caller replaces the copy by
// another node's. One kind of damage looks like a crash. Pebble takes a damaged record at the end of its log,
// or of its list of tables (the manifest), for one that was cut off. So a damaged bit there takes back the
// last writes, or the last table, without an error. Other in-sync copies make up for it.
//
// Concurrency: any number of goroutines may use a Store or a View. A Batch belongs to one goroutine. Batches
// that change the same copy must be committed one after the other. Many writes in one batch cost one fsync.
//
// The package does not know the copy protocol, the map, or other nodes. It checks that the sequences of a log
// have no gap and that its terms do not fall.
//
// # Formats
//
// A key is
//
//	slot 8 | kind 1 | rest
//
// with big-endian numbers. Values are made by package wire: a number is a varint, bytes have their length in
// front.
//
// Slot 0 is the node's own:
//
//	kind 1  format                                -> version
//	kind 2  next slot                             -> slot
//	kind 3  directory  generation 8, partition 4  -> slot | origin cluster | origin stamp
//	kind 4  metadata   name                       -> the caller's bytes
//	kind 5  large      group of keys 4            -> nothing; absent: no key in it has ever had several pieces
//	kind 6  medium     group of keys 4            -> nothing; absent: no key in it has ever had a single piece
//
// Any other slot is a copy:
//
//	kind 0  compacted  key                        -> sequence of its last change; from level 4 on
//	kind 1  base                                  -> see below
//	kind 2  missing                               -> see below; absent: the copy is complete
//	kind 3  log        sequence 8                 -> see below
//	kind 4  data       key                        -> see below
//	kind 5  tombstones key                        -> nothing
//	kind 6  expiries   time 8, key                -> nothing
//	kind 7  pieces     key, number 4              -> see below
//
// Kind 5 lists the keys that a tombstone was written for and whose record was not deleted since. Some may
// have a value again. Kind 6 lists the keys that had a value with that end. Some may be gone, or have another
// value.
//
// Base record: the entry before the first one in the log (zeros if there is none), then bounds for the whole
// copy. If the log has a compacted part (compacted.go), its size and its terms follow:
//
//	sequence | term | stamp | commit | [entries | bytes | number of terms | for each: term, first sequence]
//
// Missing (partition.Missing):
//
//	flags 1 (bit 0: everything) | after | number of keys | keys
//
// Log record, where commit is the commit sequence known when it was written, and the key is the rest:
//
//	kind 1 | flags 1 (bit 0: import, bit 1: existed, bit 2: sum) | term |
//	operation: node, incarnation, counter | stamp | commit | [sum] | key
//
// Data record, with big-endian numbers, where crc is CRC-32C (Castagnoli) of all that follows it:
//
//	crc 4 | stamp 8 | flags 1 (bit 0: tombstone, bit 1: expires, bit 2: pieced, bit 3: summed) | [expires 8] | value
//
// Flag bits without a meaning are zero. A record that has one set is damaged.
//
// On disk, a value of more than 64 KiB is kept in pieces of that size, from number 0 on. The data record has
// its length instead, in 4 bytes. This has three reasons:
//
//   - A reader of the record knows how much memory the value takes before it reads the value.
//   - A reader that needs only the record, for example to judge a condition, need not read 16 MiB.
//   - No block of Pebble is ever large. A flush or compaction takes several times the memory of its largest
//     block, and Pebble looks at a damaged one of 16 MiB for minutes.
//
// A value of more than 4 KiB is kept out of its record, too, as a single piece. So a list of keys reads no
// block that is filled by one value. Earlier releases kept such values in the record. Both read either form.
//
// A piece, with the stamp of its record:
//
//	crc 4 | stamp 8 | bytes
//
// In memory, such a value stays in one piece. It has a checksum of its own, 4 bytes before it, and crc ends
// with that one. So here, too, the record is read without the value.
package storage
