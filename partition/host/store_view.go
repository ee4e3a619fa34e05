package host

import (
	"bytes"
	"errors"
	"math"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// replicaView is a replica at one point in time. Transfers and snapshots read it in steps. Listings read the live
// store instead: see listings.readKeys.
type replicaView struct {
	*storage.View              // nil if slot is 0
	slot          storage.Slot // 0: there is no replica, which reads like an empty one
	from, to      []byte       // key range that replicaView.next reads; nil means no bound
	hidden        bool         // replicaView.next reads intents and receipts instead of user keys
}

// view opens a view of a partition's replica. The caller closes it.
func (rs *replicas) view(p partition.ID) replicaView {
	slot := rs.slot(p)
	if slot == noSlot {
		return replicaView{}
	}
	return replicaView{View: rs.store.View(slot), slot: slot}
}

// next returns the records after a key, in byte order, including tombstones. Before each record it calls fits with the
// size collected so far and the length of the record's value, and stops if fits returns false. The result last is true
// if no more records follow. After an error, states holds the records before the first unreadable one.
func (v *replicaView) next(after []byte, fits func(size, value int) bool) (states []partition.KeyState, last bool, err error) {
	if v.slot == noSlot {
		return nil, true, nil
	}

	size := 0
	last = true
	from := storage.KeyAfter(after)
	if bytes.Compare(from, v.from) < 0 {
		from = v.from
	}
	scan := v.KeysBetween
	if v.hidden {
		scan = v.Hidden
	}

	err = scan(v.slot, from, v.to, func(key []byte, rec partition.Record) bool {
		if !fits(size, len(rec.Value)+rec.LeftOut) {
			last = false
			return false
		}

		rec.Value = bytes.Clone(rec.Value)
		states = append(states, partition.KeyState{Key: bytes.Clone(key), Found: true, Record: rec})
		size += stateSize(&states[len(states)-1]) + rec.LeftOut
		return true
	})

	states, valueErr := v.loadLargeValues(states)
	return states, last, errors.Join(err, valueErr)
}

// loadLargeValues fills in the values that a scan of records has left out, because they are stored separately. It
// prefetches up to chunkBytes of them with one sequential scan, which saves a disk read per value. states must be
// sorted. If a value is unreadable, loadLargeValues returns the records before it, and the error.
func (v *replicaView) loadLargeValues(states []partition.KeyState) (loaded []partition.KeyState, err error) {
	var large []int // indexes in states
	for i := range states {
		if states[i].LeftOut != 0 {
			large = append(large, i)
		}
	}
	if len(large) > 1 {
		first, last := large[0], large[len(large)-1]
		v.PrefetchValues(v.slot, states[first].Key, states[last].Key, chunkBytes)
	}

	for _, i := range large {
		if states[i], err = v.state(states[i].Key, math.MaxInt); err != nil {
			return states[:i], err
		}
	}
	return states, nil
}

// state returns a copy of a key's record. A value above maxBytes may be left out.
func (v *replicaView) state(key []byte, maxBytes int) (partition.KeyState, error) {
	if v.slot == noSlot {
		return partition.KeyState{Key: key}, nil
	}
	rec, found, closer, err := v.Get(v.slot, key, maxBytes)
	rec.Value = bytes.Clone(rec.Value)
	return partition.KeyState{Key: key, Found: found, Record: rec}, errors.Join(err, closer.Close())
}

// warm brings a key's record into the cache. The read that follows reports any error.
func (v *replicaView) warm(key []byte) { _, _ = v.state(key, 0) }

func (v *replicaView) logAfter(after partition.Seq) ([]partition.LogRecord, error) {
	if v.slot == noSlot {
		return nil, nil
	}
	var records []partition.LogRecord
	err := v.Log(v.slot, after, func(r partition.LogRecord) bool {
		r.Key = bytes.Clone(r.Key)
		records = append(records, r)
		return true
	})
	return records, err
}

func (v *replicaView) Close() error {
	if v.View == nil {
		return nil
	}
	return v.View.Close()
}
