package storage

import (
	"encoding/binary"
	"fmt"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// Generation is one membership of the node in a cluster. They count from 1.
type Generation uint64

// Replica is one entry of a generation's directory, and where that copy stands.
type Replica struct {
	Partition partition.ID
	Slot      Slot
	Origin    partition.Origin // zero for a copy that began in this generation
	Position  partition.Position
}

// code codes the entry without its partition, which is in the key.
func (e *Replica) code(r *wire.Coder) {
	wire.Number(r, &e.Slot)
	wire.Number(r, &e.Origin.Cluster)
	wire.Number(r, &e.Origin.Stamp)
}

func (b *Batch) putCatalogEntry(g Generation, e *Replica) {
	b.value.Reset()
	e.code(&b.value)
	b.set(appendCatalogKey(b.key[:0], g, e.Partition), b.value.Whole())
}

func decodeCatalogEntry(p partition.ID, buf []byte) (Replica, error) {
	e, r := Replica{Partition: p}, wire.Decoder(buf)
	if e.code(&r); r.End() != nil {
		return e, corruptStoreError("directory entry %x", buf)
	}
	return e, nil
}

// catalogEntry looks a copy up. Its Position is left out.
func (s *Store) catalogEntry(g Generation, p partition.ID) (r Replica, found bool, err error) {
	v, found, err := s.nodeValue(appendCatalogKey(nil, g, p))
	if err != nil || !found {
		return r, false, err
	}
	r, err = decodeCatalogEntry(p, v)
	return r, err == nil, err
}

// catalogEntries returns the directory of a generation from a partition on, ascending by partition. Positions are
// left out.
func (s *Store) catalogEntries(g Generation, from partition.ID) ([]Replica, error) {
	var all []Replica
	err := s.scan(appendCatalogKey(nil, g, from), appendCatalogKey(nil, g+1, 0), func(k, v []byte) (bool, error) {
		if len(k) != catalogKeyLen {
			return false, corruptStoreError("directory key %x", k)
		}
		r, err := decodeCatalogEntry(partition.ID(binary.BigEndian.Uint32(k[prefixLen+8:])), v)
		all = append(all, r)
		return true, err
	})
	return all, err
}

// Replicas returns the directory of a generation with the copies' positions, ascending by partition. A copy
// whose base or log is damaged is listed as one that lacks everything.
func (s *Store) Replicas(g Generation) ([]Replica, error) {
	replicas, err := s.catalogEntries(g, 0)
	for i := range replicas {
		if err != nil {
			break
		}
		var corruption error
		r := &replicas[i]
		if r.Position, corruption, err = s.positions.getOrIncomplete(r.Slot); corruption != nil {
			s.failure.log.Error("replica is damaged", "partition", r.Partition, "generation", g, "error", corruption)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("replicas of generation %d: %w", g, err)
	}
	return replicas, nil
}

// Create makes an empty copy and returns its slot. Create does not fsync. The copy becomes durable with the
// next Commit, or not at all. ErrExists means that there is one already.
func (s *Store) Create(g Generation, p partition.ID) (Slot, error) {
	s.catalogMu.Lock()
	defer s.catalogMu.Unlock()
	_, found, err := s.catalogEntry(g, p)
	if found {
		err = ErrExists
	}
	slot := s.nextSlot
	if err == nil {
		b := s.NewBatch()
		b.putNumber(kindNextSlot, uint64(slot+1))
		b.putCatalogEntry(g, &Replica{Partition: p, Slot: slot})
		empty := partition.PositionAfter(partition.EntryID{})
		b.putBase(slot, &empty)
		err = b.commit(false)
	}
	if err != nil {
		return 0, fmt.Errorf("create partition %d of generation %d: %w", p, g, err)
	}
	s.nextSlot++
	return slot, nil
}

// MoveReplicas ends one generation and begins the next, in one durable batch. The copies named in moves go to
// generation to, with the given origins. All other copies of from are dropped. meta is written, and a nil
// value in it deletes.
//
// A copy keeps its slot and data, but not its log, because entry IDs have a meaning only within one cluster,
// and terms start again in the next. So the copy then stands at its old sequence, under term 0, which no
// cluster gives, with an empty log. Another node can only copy all of it.
//
// If it returns ErrNoReplica, ErrIncomplete or ErrExists, a copy to be moved does not exist, is incomplete, or
// is in generation to already. Then nothing was changed.
func (s *Store) MoveReplicas(from, to Generation, moves map[partition.ID]partition.Origin, meta map[string][]byte) error {
	s.catalogMu.Lock()
	defer s.catalogMu.Unlock()
	b := s.NewBatch()
	if err := b.moveReplicas(from, to, moves); err != nil {
		return fmt.Errorf("move replicas of generation %d to %d: %w", from, to, err)
	}
	b.putMeta(meta)
	return b.Commit()
}

func (b *Batch) moveReplicas(from, to Generation, moves map[partition.ID]partition.Origin) error {
	if from == to {
		return ErrExists
	}
	replicas, err := b.store.catalogEntries(from, 0)
	if err != nil {
		return err
	}
	moved := 0
	for _, r := range replicas {
		origin, keep := moves[r.Partition]
		if !keep {
			b.Drop(from, r.Partition, r.Slot)
			continue
		}
		moved++
		_, taken, err := b.store.catalogEntry(to, r.Partition)
		if taken {
			err = ErrExists
		}
		if err != nil {
			return fmt.Errorf("partition %d: %w", r.Partition, err)
		}
		b.deleteKey(appendCatalogKey(b.key[:0], from, r.Partition))
		r.Origin = origin
		b.putCatalogEntry(to, &r)
		b.resetLog(r.Slot)
	}
	if moved < len(moves) {
		return fmt.Errorf("%d of %d: %w", len(moves)-moved, len(moves), ErrNoReplica)
	}
	return b.err
}

// ForgetStamps sets the stamps in the origins of some copies of a generation to 0, durably. After that,
// nothing in these copies counts as known in the cluster that they came from.
func (s *Store) ForgetStamps(g Generation, match func(partition.ID) bool) error {
	s.catalogMu.Lock()
	defer s.catalogMu.Unlock()
	replicas, err := s.catalogEntries(g, 0)
	if err != nil {
		return fmt.Errorf("forget what is known where the replicas of generation %d came from: %w", g, err)
	}
	b := s.NewBatch()
	for _, r := range replicas {
		if r.Origin.Stamp != 0 && match(r.Partition) {
			r.Origin.Stamp = 0
			b.putCatalogEntry(g, &r)
		}
	}
	return b.Commit()
}

// resetLog deletes the log of a complete copy, which then stands under term 0.
func (b *Batch) resetLog(s Slot) {
	r := b.stage(s)
	if r == nil {
		return
	}
	if r.pos.Missing != nil {
		b.reject(s, ErrIncomplete)
		return
	}
	b.deleteCompacted(s, r.pos.Compacted)
	last := r.pos.Last.Seq
	if r.pos.LogStart <= last {
		b.deleteLog(s, r.pos.LogStart, last)
	}
	stamp := r.pos.Stamp
	r.pos = partition.PositionAfter(partition.EntryID{Seq: last})
	r.pos.Stamp, r.pos.Commit = stamp, last
	b.putBase(s, &r.pos)
}

// DropGeneration deletes all copies of a generation and writes meta (a nil value deletes), in one durable
// batch.
func (s *Store) DropGeneration(g Generation, meta map[string][]byte) error {
	s.catalogMu.Lock()
	defer s.catalogMu.Unlock()
	replicas, err := s.catalogEntries(g, 0)
	if err != nil {
		return fmt.Errorf("drop generation %d: %w", g, err)
	}
	b := s.NewBatch()
	for _, r := range replicas {
		b.Drop(g, r.Partition, r.Slot)
	}
	b.putMeta(meta)
	return b.Commit()
}
