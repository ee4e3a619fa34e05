package repository

import (
	"bytes"
	"context"
	"io"
	"sync"

	"pipelinedht/cmd/dht/objstore"
)

// maxPrefetchBytes is the size below which objects are prefetched, because latency dominates their transfer time.
const maxPrefetchBytes = 1 << 20

// prefetcher is a Store that reads small data objects ahead. A single goroutine must get the objects in the given
// order.
type prefetcher struct {
	objstore.Store
	upcoming []*manifest
	started  map[string]<-chan fetched // keyed by object name
	fetching sync.WaitGroup
}

type fetched struct {
	data []byte
	err  error
}

// newPrefetcher returns a prefetcher for the points' data. The caller must call fetching.Wait when it is done.
func newPrefetcher(store objstore.Store, points []*manifest) *prefetcher {
	return &prefetcher{Store: store, upcoming: points, started: make(map[string]<-chan fetched)}
}

// Get implements objstore.Store.
func (p *prefetcher) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	for ; len(p.upcoming) > 0 && len(p.started) < maxRequests; p.upcoming = p.upcoming[1:] {
		next := p.upcoming[0]
		if next.Data.Size < maxPrefetchBytes {
			p.start(ctx, next.ID+dataExt)
		}
	}

	fetch := p.started[name]
	if fetch == nil {
		return p.Store.Get(ctx, name)
	}
	delete(p.started, name)
	result := <-fetch
	return io.NopCloser(bytes.NewReader(result.data)), result.err
}

func (p *prefetcher) start(ctx context.Context, name string) {
	result := make(chan fetched, 1)
	p.started[name] = result
	p.fetching.Go(func() {
		data, err := readObject(ctx, p.Store, name, maxPrefetchBytes)
		result <- fetched{data, err}
	})
}

// readEach calls read for each point in turn. read must get that point's data from the given reader. progress may be nil.
func readEach(ctx context.Context, store objstore.Store, points []*manifest, progress func(done, total int64), read func(dataReader, *manifest) error) error {
	ahead := newPrefetcher(store, points)
	defer ahead.fetching.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var done, total int64
	for _, m := range points {
		total += m.Data.Size
	}
	data := dataReader{ctx, ahead, func(bytes int64) {
		done += bytes
		if progress != nil {
			progress(done, max(done, total, 1))
		}
	}}

	for _, m := range points {
		if err := read(data, m); err != nil {
			return err
		}
	}
	return nil
}
