package app

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// MultiClient is a Client that also reads several keys with one request.
type MultiClient interface {
	// GetMany returns the values of keys, which are distinct and in order. If atomic is set, all values must be from
	// one moment.
	GetMany(ctx context.Context, keys []string, atomic bool) ([][]byte, error)
}

// ScanClient is a Client that also reads ranges.
type ScanClient interface {
	// Scan returns the values of the first limit keys in the open range (after, before). The range holds at least limit
	// keys, so the upper bound is only a hint for stores that would otherwise scan further.
	Scan(ctx context.Context, after, before string, limit int) ([][]byte, error)
}

// LatestClient is a Client that also reads a prefix backwards.
type LatestClient interface {
	// Latest returns the values of the highest keys with the prefix, the highest first.
	Latest(ctx context.Context, prefix string, limit int) ([][]byte, error)
}

// Inserter is implemented by clients of unordered stores, which must add each new key to an index to support Scan.
type Inserter interface {
	Insert(ctx context.Context, key string, value []byte) error
}

// keysPerRead is the number of keys that GetBatch, GetAtomic and Latest read.
const keysPerRead = 20

// The mix of YCSB's workload E.
const (
	maxScanLength = 100
	insertEvery   = 20
)

// MinKeys is the smallest number of keys on which all loads run.
const MinKeys = maxScanLength + 1

// warm does the nth operation of a Warm load. With a MultiClient, one operation in keysPerRead reads a batch of keys,
// and the others do nothing.
func (a *App) warm(ctx context.Context, n int, keys []string) error {
	client, ok := a.client.(MultiClient)
	if !ok {
		_, err := a.client.Get(ctx, keys[n])
		return err
	}
	if n%keysPerRead != 0 {
		return nil
	}

	_, err := client.GetMany(ctx, keys[n:min(n+keysPerRead, len(keys))], false)
	return err
}

// getMany reads keysPerRead distinct random keys in one request, and checks their values.
func (a *App) getMany(ctx context.Context, atomic bool) error {
	asked, want := a.sample(keysPerRead)
	got, err := a.client.(MultiClient).GetMany(ctx, asked, atomic)
	if err == nil && !slices.EqualFunc(got, want, bytes.Equal) {
		return fmt.Errorf("the values of %q differ from those written", asked)
	}
	return err
}

// readLatest reads the last keys of a random group of 100 keys that share a prefix.
func (a *App) readLatest(ctx context.Context, keys []string, values [][]byte) error {
	const keysPerPrefix = 100
	first := keysPerPrefix * rand.IntN(len(keys)/keysPerPrefix)
	end := first + keysPerPrefix
	prefix := strings.TrimSuffix(keys[first], "00")

	got, err := a.client.(LatestClient).Latest(ctx, prefix, keysPerRead)
	if err != nil {
		return err
	}

	slices.Reverse(got)
	if !slices.EqualFunc(got, values[end-keysPerRead:end], bytes.Equal) {
		return fmt.Errorf("the latest values of %s differ from those written", prefix)
	}
	return nil
}

// scanOrInsert does the nth operation of a Scan load. An inserted key sorts directly after an original key and has the
// same value, so a scan can be verified without knowing which inserts it saw.
func (a *App) scanOrInsert(ctx context.Context, n int, keys []string, values [][]byte) error {
	i := rand.IntN(len(keys) - maxScanLength)
	if n%insertEvery == 0 {
		return a.insert(ctx, fmt.Sprintf("%s/%08x", keys[i], rand.Uint32()), values[i])
	}

	after := keys[i] + "~" // also skips the keys inserted after keys[i]
	limit := 1 + rand.IntN(maxScanLength)
	got, err := a.client.(ScanClient).Scan(ctx, after, keys[i+limit]+"~", limit)
	if err != nil {
		return err
	}
	if len(got) != limit {
		return fmt.Errorf("got %d keys after %s, want %d", len(got), after, limit)
	}

	got = slices.CompactFunc(got, bytes.Equal)
	if !slices.EqualFunc(got, values[i+1:][:len(got)], bytes.Equal) {
		return fmt.Errorf("the %d values after %s differ from those written", limit, after)
	}
	return nil
}

func (a *App) insert(ctx context.Context, key string, value []byte) error {
	if client, ok := a.client.(Inserter); ok {
		return client.Insert(ctx, key, value)
	}
	return a.client.Put(ctx, key, value)
}
