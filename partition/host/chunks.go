package host

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/storage"
)

// recordBytes is what a record counts for in a chunk in addition to key and value.
const recordBytes = 24

// Errors of a transfer. The core then begins another one.
var (
	errLogCut     = errors.New("the log has been cut meanwhile")
	errIncomplete = errors.New("the replica is incomplete itself")
)

// next builds the next chunk. When the chunk has limit bytes of log records, keys and values, next adds no
// more. But the first chunk has all log records that the receiver lacks, however large they are.
func (t *transfer) next(from *copies, limit int) (*replica.Chunk, error) {
	chunk := &replica.Chunk{
		Partition: t.job.Partition, Term: t.job.Term, Transfer: t.job.Transfer, Index: t.index,
	}
	if t.index == 0 {
		t.view = from.view(t.job.Partition)
		head, err := t.head()
		if err != nil {
			return nil, err
		}
		chunk.Head = head
		for i := range head.Records {
			limit -= len(head.Records[i].Key) + recordBytes
		}
	}
	t.index++
	var err error
	if !t.job.Reset {
		chunk.Values, chunk.Last, err = t.nextOfKeys(limit)
		return chunk, err
	}
	chunk.Values, chunk.Last, err = t.view.next(t.after, func(size, _ int) bool { return size < limit })
	if n := len(chunk.Values); n > 0 {
		t.after = chunk.Values[n-1].Key
	}
	return chunk, err
}

// head reads the state of the copy, and the log records that the receiver lacks.
func (t *transfer) head() (*partition.TransferHead, error) {
	pos := partition.Position{LogStart: 1}
	if t.view.slot != 0 {
		var err error
		pos, err = t.view.Position(t.view.slot)
		if errors.Is(err, storage.ErrNoCopy) { // dropped meanwhile
			t.view.slot, pos, err = 0, partition.Position{LogStart: 1}, nil
		}
		if err != nil {
			return nil, err
		}
	}
	if pos.Missing != nil {
		return nil, errIncomplete
	}
	head := &partition.TransferHead{Reset: t.job.Reset, After: t.job.After, Position: pos}
	switch {
	case t.job.Reset: // the new log may begin later than this one
		head.After, _ = pos.IDAt(max(pos.LogStart-1, min(t.job.After.Seq, pos.Commit)))
	case t.job.After.Seq+1 < pos.LogStart:
		return nil, fmt.Errorf("%w: it starts at %d, %s is wanted", errLogCut, pos.LogStart, t.job.After)
	}
	var err error
	head.Records, err = t.view.logAfter(head.After.Seq)
	if err == nil && !t.job.Reset {
		t.keys = keysOf(head.Records, t.job.Keys)
	}
	return head, err
}

// keysOf returns the keys of log records, and extra ones, ascending and each once.
func keysOf(records []partition.LogRecord, extra [][]byte) [][]byte {
	keys := slices.Clone(extra)
	for i := range records {
		keys = append(keys, records[i].Key)
	}
	slices.SortFunc(keys, bytes.Compare)
	return slices.CompactFunc(keys, bytes.Equal)
}

// nextOfKeys reads the next keys of a delta. last: there are no more.
func (t *transfer) nextOfKeys(limit int) (values []partition.KeyState, last bool, err error) {
	for size := 0; len(t.keys) > 0 && size < limit; t.keys = t.keys[1:] {
		state := partition.KeyState{Key: t.keys[0]}
		if t.view.slot != 0 {
			rec, found, closer, err := t.view.Get(t.view.slot, state.Key, math.MaxInt)
			if err != nil {
				return nil, false, err
			}
			state.Found, state.Record = found, rec
			state.Value = bytes.Clone(rec.Value)
			if err := closer.Close(); err != nil {
				return nil, false, err
			}
		}
		values = append(values, state)
		size += stateSize(&state)
	}
	return values, len(t.keys) == 0, nil
}

func stateSize(s *partition.KeyState) int { return len(s.Key) + len(s.Value) + recordBytes }

// chunkSize returns how many bytes of keys and values a chunk has.
func chunkSize(c *replica.Chunk) (size int) {
	for i := range c.Values {
		size += stateSize(&c.Values[i])
	}
	return size
}
