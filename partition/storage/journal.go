package storage

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"sync"

	"github.com/cespare/xxhash/v2"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
	"pipelinedht/partition/wire"
)

// The change journal
//
// An incremental backup asks which keys have changed since a given log entry, but the log covers only the last few
// seconds. While a cluster is being backed up, the keys of trimmed log records therefore go into a journal. The journal
// is a series of blocks, each holding the distinct keys of consecutive entries of one term:
//
//	after 7/100 up to 7/530    after 7/530 up to 7/1000530    after 7/1000530 up to 9/1000700    the log
//	400 keys                   one hot counter                12 keys
//
// Unlike the compacted part of a log, the journal is ordered by sequence. A reader can skip the blocks that it has
// seen, the oldest blocks can be deleted independently, and no node needs to track the readers.
//
// A block is valid on any replica, because two logs that share an entry are equal up to that entry. Blocks may
// therefore be copied between replicas, overlap or be missing. A reader chains blocks by their entry IDs, and succeeds
// only if the chain reaches the log without a gap.

const (
	// journalBlockBytes is the size at which a block stops accepting new keys. Every log trim rewrites the last block.
	journalBlockBytes = 8 << 10
	// journalKeyOverhead is the approximate encoding overhead of each key in a block, in bytes.
	journalKeyOverhead = 3

	// A journal is limited to 1/journalDivisor of its replica's data, within these bounds in bytes.
	journalDivisor  = 16
	minJournalLimit = 32 << 10
	maxJournalLimit = 16 << 20
)

// journalBlock holds the user keys changed by the log entries in (after, last]. All of these entries have the term
// last.Term.
type journalBlock struct {
	after, last partition.EntryID
	changes     []keyChange
}

// keyChange is the last change of a key in a block.
type keyChange struct {
	key    []byte
	offset partition.Seq // the change's sequence minus journalBlock.after.Seq
}

func (j *journalBlock) code(c *wire.Coder) {
	wire.Number(c, &j.after.Term)
	wire.Number(c, &j.after.Seq)
	wire.Number(c, &j.last.Term)
	wire.Number(c, &j.last.Seq)
	wire.List(c, &j.changes, 2)
	for i := range j.changes {
		wire.Number(c, &j.changes[i].offset)
		c.Bytes(&j.changes[i].key)
	}
}

// appendTo appends the block as it is stored and sent: a checksum, and the body.
func (j *journalBlock) appendTo(buf []byte, scratch *wire.Coder) []byte {
	scratch.Reset()
	j.code(scratch)
	body := scratch.Whole()
	return append(binary.BigEndian.AppendUint32(buf, crc32.Checksum(body, castagnoli)), body...)
}

// decodeJournalBlock returns false for a corrupt block, which counts as missing. The keys alias buf.
func decodeJournalBlock(buf []byte) (j journalBlock, ok bool) {
	if verifyChecksum(buf, crc32.Size) != nil {
		return j, false
	}
	c := wire.Decoder(buf[crc32.Size:])
	j.code(&c)
	return j, c.End() == nil
}

func appendJournalKey(buf []byte, s Slot, last partition.Seq) []byte {
	return binary.BigEndian.AppendUint64(appendPrefix(buf, s, kindJournal), uint64(last))
}

// JournalBlocks calls f with the encoded blocks that end after a sequence, oldest first, until f returns false. A block
// is valid only during the call.
func (r reader) JournalBlocks(s Slot, after partition.Seq, f func(last partition.Seq, block []byte) bool) error {
	return r.scan(appendJournalKey(nil, s, after+1), appendPrefix(nil, s, kindJournal+1), func(k, v []byte) (bool, error) {
		return f(partition.Seq(binary.BigEndian.Uint64(k[len(k)-8:])), v), nil
	})
}

// PutJournalBlock stores a block from JournalBlocks of another replica.
func (b *Batch) PutJournalBlock(s Slot, block []byte) {
	j, ok := decodeJournalBlock(block)
	if ok && b.stage(s) != nil {
		b.deleteShorterVersions(s, &j)
		b.putJournalBlock(s, j.last.Seq, block)
	}
}

// deleteShorterVersions deletes the stored blocks that j extends. Each transfer brings the sender's last block again, a
// little longer. A replica that needs many transfers would fill its journal with those, and lose its oldest blocks.
func (b *Batch) deleteShorterVersions(s Slot, j *journalBlock) {
	_ = b.store.JournalBlocks(s, j.after.Seq, func(last partition.Seq, encoded []byte) bool { // an unreadable block stays
		if last >= j.last.Seq {
			return false
		}
		if stored, ok := decodeJournalBlock(encoded); ok && stored.after == j.after && stored.last.Term == j.last.Term {
			b.deleteSized(appendJournalKey(nil, s, last), len(encoded))
		}
		return true
	})
}

func (b *Batch) putJournalBlock(s Slot, last partition.Seq, block []byte) {
	b.set(appendJournalKey(b.key[:0], s, last), block)
	b.store.positions.journals.add(s, len(block))
}

// Journal adds the keys of the log records with sequence <= upto to the change journal, which incremental backups read.
// Call it before trimming the records. Unreadable records do not fail the batch. They leave a gap in the journal, so
// the next backup copies the whole partition.
func (b *Batch) Journal(s Slot, upto partition.Seq) {
	c := b.stage(s)
	if c == nil || upto < c.pos.LogStart {
		return
	}

	base, _ := c.pos.IDAt(c.pos.LogStart - 1)
	w := &b.journal
	if w.batch == nil {
		*w = journalWriter{batch: b, index: make(map[uint64]int)}
	}
	w.slot = s
	w.resume(base)

	_ = b.store.Log(s, base.Seq, func(r partition.LogRecord) bool {
		next, _ := c.pos.IDAt(w.block.last.Seq + 1)
		if r.ID != next { // this batch has replaced the stored record
			return false
		}
		w.add(&r)
		return r.ID.Seq < upto
	})
	w.flush()
}

// journalWriter packs consecutive log records into journal blocks. It reuses its buffers, because all of the node's
// writes wait while it runs.
type journalWriter struct {
	batch *Batch
	slot  Slot
	block journalBlock
	index map[uint64]int // key hash to index in block.changes; a collision may add a key twice
	bytes int            // approximate encoded size of block.changes

	keys    []byte // holds the keys of block.changes
	encoded []byte
}

// begin starts an empty block after an entry.
func (w *journalWriter) begin(after partition.EntryID) {
	w.block = journalBlock{after: after, last: after, changes: w.block.changes[:0]}
	clear(w.index)
	w.bytes = 0
	w.keys = w.keys[:0]
}

// resume prepares to add the records after base. If a stored block ends at base, resume extends that block, so that a
// hot key is not repeated in many blocks.
func (w *journalWriter) resume(base partition.EntryID) {
	w.begin(base)
	w.withStoredBlock(base, func(block journalBlock, size int) {
		w.block.after = block.after
		for _, change := range block.changes {
			w.appendKey(change.key).offset = change.offset
		}
		w.batch.deleteKey(appendJournalKey(nil, w.slot, base.Seq))
		w.batch.store.positions.journals.add(w.slot, -size)
	})
}

// withStoredBlock calls f with the stored block that ends at the given entry, if it exists and is readable. The block's
// keys are valid only during the call.
func (w *journalWriter) withStoredBlock(last partition.EntryID, f func(block journalBlock, size int)) {
	encoded, closer, _, err := w.batch.store.from.get(appendJournalKey(nil, w.slot, last.Seq))
	if err != nil {
		return
	}
	defer closer.Close()

	block, ok := decodeJournalBlock(encoded)
	if ok && block.last == last {
		f(block, len(encoded))
	}
}

func (w *journalWriter) add(r *partition.LogRecord) {
	if r.ID.Term != w.block.last.Term {
		w.flush()
	}
	if !txn.IsHidden(r.Key) {
		change := w.changeOf(r.Key)
		change.offset = r.ID.Seq - w.block.after.Seq
	}
	w.block.last = r.ID
}

// changeOf returns the current block's change for key, adding one if needed. If a new key does not fit, changeOf starts
// the next block.
func (w *journalWriter) changeOf(key []byte) *keyChange {
	i, ok := w.index[xxhash.Sum64(key)]
	if ok && bytes.Equal(w.block.changes[i].key, key) {
		return &w.block.changes[i]
	}
	if w.bytes >= journalBlockBytes {
		w.flush()
	}
	return w.appendKey(key)
}

// appendKey adds a copy of a key to the block.
func (w *journalWriter) appendKey(key []byte) *keyChange {
	i := len(w.block.changes)
	start := len(w.keys)
	w.index[xxhash.Sum64(key)] = i
	w.keys = append(w.keys, key...)
	w.block.changes = append(w.block.changes, keyChange{key: w.keys[start:]})
	w.bytes += len(key) + journalKeyOverhead
	return &w.block.changes[i]
}

// flush stores the block if it covers any entry, and begins the next.
func (w *journalWriter) flush() {
	last := w.block.last
	if last != w.block.after && !w.wouldReplaceLonger() {
		w.encoded = w.block.appendTo(w.encoded[:0], &w.batch.value)
		w.batch.putJournalBlock(w.slot, last.Seq, w.encoded)
	}
	w.begin(last)
}

// wouldReplaceLonger reports whether storing the current block would overwrite a block that ends at the same entry but
// starts earlier. This can happen after an unfinished delta transfer, when the journal covers entries that are still in
// the log. Both blocks then often end at the last entry of a term.
func (w *journalWriter) wouldReplaceLonger() (isLonger bool) {
	w.withStoredBlock(w.block.last, func(stored journalBlock, _ int) { isLonger = stored.after.Seq < w.block.after.Seq })
	return isLonger
}

// BoundJournal deletes the oldest blocks of a journal that is over its limit. Call it every few seconds, from one
// goroutine. It may run beside batches of the same replica.
func (s *Store) BoundJournal(slot Slot) error {
	if s.positions.journals.isAtMost(slot, minJournalLimit) {
		return nil
	}

	pos, err := s.Position(slot)
	if err != nil {
		return err
	}
	if pos.Missing != nil { // a transfer sends the journal first, so the data size is not known yet
		return s.shrinkJournal(slot, maxJournalLimit)
	}
	_, size := s.Usage(slot)
	return s.shrinkJournal(slot, int(min(max(size/journalDivisor, minJournalLimit), maxJournalLimit)))
}

// DeleteJournal deletes a replica's whole change journal. Call it from the goroutine that calls BoundJournal.
func (s *Store) DeleteJournal(slot Slot) error { return s.shrinkJournal(slot, 0) }

func (s *Store) shrinkJournal(slot Slot, limit int) error {
	sizes := &s.positions.journals
	if sizes.isAtMost(slot, limit) {
		return nil
	}

	type storedBlock struct {
		last  partition.Seq
		bytes int
	}
	var blocks []storedBlock
	total := 0
	sizes.reset(slot) // before the scan, so that blocks which are added meanwhile count
	err := s.JournalBlocks(slot, 0, func(last partition.Seq, block []byte) bool {
		blocks = append(blocks, storedBlock{last, len(block)})
		total += len(block)
		return true
	})
	if err != nil {
		return err
	}

	b := s.NewBatch()
	for i := 0; total > limit*3/4; i++ { // leave slack, or the journal would soon have to be scanned again
		b.deleteSized(appendJournalKey(nil, slot, blocks[i].last), blocks[i].bytes)
		total -= blocks[i].bytes
	}
	sizes.add(slot, total)
	return b.commit(false)
}

// journalSizes estimates the bytes of each journal that has been measured since the store was opened.
type journalSizes struct {
	mu     sync.Mutex
	bySlot map[Slot]int
}

func (j *journalSizes) reset(s Slot) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.bySlot == nil {
		j.bySlot = make(map[Slot]int)
	}
	j.bySlot[s] = 0
}

func (j *journalSizes) add(s Slot, bytes int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if size, ok := j.bySlot[s]; ok {
		j.bySlot[s] = max(size+bytes, 0)
	}
}

func (j *journalSizes) isAtMost(s Slot, limit int) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	size, ok := j.bySlot[s]
	return ok && size <= limit
}

func (j *journalSizes) forget(s Slot) {
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.bySlot, s)
}
