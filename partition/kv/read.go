package kv

import (
	"context"

	"pipelinedht/partition"
)

// Value is the result of a read. A large value counts towards Limits.LargeBytes until it is closed. After an error,
// only Info is set, and the Value need not be closed.
type Value struct {
	partition.Result
	memory Reservation
}

// Close releases the value. Record.Value is invalid afterwards.
func (v *Value) Close() {
	v.Result.Close()
	v.memory.Release()
}

// read gets a key from the Table, in two steps if its value is large. If wanted is not nil, a large value is fetched
// only if wanted accepts its version. If beforeWait is not nil, it is called before read waits for memory.
//
// The size of a value is not known in advance, so the first attempt omits a large value and returns its size. read then
// reserves that much memory and tries again. If the value has grown, read at least doubles the reservation, up to the
// maximum value size, so the loop ends even if the value keeps growing.
func (s *Service) read(ctx context.Context, key string, wanted func(partition.Timestamp) bool, beforeWait func()) (v Value, err error) {
	v.memory = s.NewReservation()
	v.Result, err = s.readTable(ctx, key, SmallValue)
	for minSize := 0; err == nil && v.Record.LeftOut != 0 && (wanted == nil || wanted(v.Record.Timestamp)); {
		size := max(v.Record.LeftOut, minSize)
		v.Close()
		if !v.memory.tryGrow(ctx, size) {
			if beforeWait != nil {
				beforeWait()
			}
			if err := v.memory.Grow(ctx, size); err != nil {
				return Value{Info: v.Info}, err
			}
		}

		v.Result, err = s.readTable(ctx, key, size)
		minSize = min(2*size, s.limits.ValueBytes+partition.MaxFields)
	}

	if err != nil {
		v.Close()
	}
	return v, err
}

// readTable calls Table.Get while holding a slot of Limits.Requests.
func (s *Service) readTable(ctx context.Context, key string, maxBytes int) (partition.Result, error) {
	slot, err := s.requests.Admit(ctx, 1)
	if err != nil {
		return partition.Result{}, err
	}
	defer slot.Release()
	return s.table.Get(ctx, []byte(key), maxBytes)
}
