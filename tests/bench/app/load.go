package app

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// callTimeout is the timeout of each call in a closed loop. Real applications set deadlines, so the benchmark includes
// their overhead.
const callTimeout = 30 * time.Second

// call does the nth operation of a load, and checks its result.
type call func(ctx context.Context, n int) error

// Documents returns the keys of a load in order, and their values.
func (l Load) Documents() (keys []string, values [][]byte) {
	for i := range l.Keys {
		keys = append(keys, fmt.Sprintf("%s%08d", l.Prefix, i))
		values = append(values, document(i, l.ValueBytes))
	}
	return keys, values
}

// prepare does the untimed setup, and returns the load's operation.
func (a *App) prepare(load Load) (call, error) {
	if a.keys == nil {
		a.keys, a.values = load.Documents()
		a.choose = func() int { return rand.IntN(load.Keys) }
		if load.Zipfian {
			a.choose = newZipf(load.Keys)
		}
	}
	keys, values := a.keys, a.values

	if load.Op.IsOnAccounts() {
		return a.accountCall(load.Op, keys), nil
	}

	switch load.Op {
	case Fill:
		return func(ctx context.Context, n int) error { return a.insert(ctx, keys[n], values[n]) }, nil

	case Warm:
		return func(ctx context.Context, n int) error { return a.warm(ctx, n, keys) }, nil

	case Put:
		return func(ctx context.Context, _ int) error {
			i := a.choose()
			return a.client.Put(ctx, keys[i], values[i])
		}, nil

	case Get:
		return func(ctx context.Context, _ int) error {
			i := a.choose()
			value, err := a.client.Get(ctx, keys[i])
			if err == nil && !bytes.Equal(value, values[i]) {
				return fmt.Errorf("%s: got %q, want %q", keys[i], value, values[i])
			}
			return err
		}, nil

	case WatchedPut:
		return a.watchedPut(load.Prefix)

	case GetBatch, GetAtomic:
		return func(ctx context.Context, _ int) error { return a.getMany(ctx, load.Op == GetAtomic) }, nil

	case PutFew:
		return a.putMany(5), nil

	case PutMany:
		return a.putMany(20), nil

	case Latest:
		return func(ctx context.Context, _ int) error { return a.readLatest(ctx, keys, values) }, nil

	case Scan:
		return func(ctx context.Context, n int) error { return a.scanOrInsert(ctx, n, keys, values) }, nil
	}
	return nil, fmt.Errorf("unknown operation %q", load.Op)
}

// sample returns count distinct random keys in order, and their values.
func (a *App) sample(count int) (keys []string, values [][]byte) {
	chosen := make([]int, 0, count)
	for len(chosen) < count {
		if i := rand.IntN(len(a.keys)); !slices.Contains(chosen, i) {
			chosen = append(chosen, i)
		}
	}
	slices.Sort(chosen)

	keys = make([]string, count)
	values = make([][]byte, count)
	for n, i := range chosen {
		keys[n] = a.keys[i]
		values[n] = a.values[i]
	}
	return keys, values
}

// Loop runs the callers, and returns the latencies of their calls. A caller stops at its first error.
func (l Load) Loop(do call) ([]time.Duration, error) {
	end := time.Now().Add(l.Duration)
	isOver := func(n int, now time.Time) bool {
		if l.Op == Fill || l.Op == Warm || l.Op == Open {
			return n >= l.Keys
		}
		return n >= l.Callers && now.After(end) // make at least Callers calls, however short the round
	}

	var calls atomic.Int64
	var callers sync.WaitGroup
	latencies := make([][]time.Duration, l.Callers)
	errs := make([]error, l.Callers)
	for i := range l.Callers {
		callers.Go(func() {
			for errs[i] == nil {
				n := int(calls.Add(1) - 1)
				start := time.Now()
				if isOver(n, start) {
					return
				}
				errs[i] = do.within(cmp.Or(l.Deadline, callTimeout), n)
				latencies[i] = append(latencies[i], time.Since(start))
			}
		})
	}

	callers.Wait()
	return slices.Concat(latencies...), cmp.Or(errs...)
}

func (do call) within(timeout time.Duration, n int) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return do(ctx, n)
}

// MinValueBytes is enough for a document with any ID.
const MinValueBytes = 40

// document returns the JSON object with this id, of exactly size bytes. Its members are short, so that it has as many
// quotes to escape as a real one.
func document(id, size int) []byte {
	const (
		memberBytes = len(`"field00":"0123456789abcdef",`)
		noteStart   = `"note":"`
		noteEnd     = `"}`
	)
	size -= len(noteEnd)

	random := rand.New(rand.NewPCG(uint64(id), 0))
	doc := fmt.Appendf(make([]byte, 0, size+len(noteEnd)), `{"id":%d,`, id)
	for i := 0; len(doc)+memberBytes+len(noteStart) <= size; i++ {
		// Avoid fmt here: it would add a second to each application's start-up.
		var value [8]byte
		binary.BigEndian.PutUint64(value[:], random.Uint64())
		doc = hex.AppendEncode(append(doc, `"field`...), []byte{byte(i)})
		doc = hex.AppendEncode(append(doc, `":"`...), value[:])
		doc = append(doc, `",`...)
	}

	doc = append(doc, noteStart...)
	doc = append(doc, bytes.Repeat([]byte("x"), size-len(doc))...)
	return append(doc, noteEnd...)
}
