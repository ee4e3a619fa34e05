package host

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"pipelinedht/partition"
)

// follower knows the table only from feeds, and moves from one node to another.
type follower struct {
	w  *world
	of partition.Feed

	mu     sync.Mutex
	table  map[string]partition.Record
	count  map[partition.EventKind]int
	synced chan struct{} // closed, and replaced, by each EventSynced
}

func newFollower(w *world) *follower {
	return &follower{
		w: w, table: make(map[string]partition.Record), count: make(map[partition.EventKind]int), synced: make(chan struct{}),
	}
}

// follow follows a feed of a node until it ends.
func (f *follower) follow(ctx context.Context, through *Host) error {
	return through.Feed(ctx, f.of, func(events []partition.Event) error {
		for i := range events {
			if err := f.take(ctx, through, &events[i]); err != nil {
				return err
			}
		}
		return nil
	})
}

func (f *follower) take(ctx context.Context, through *Host, e *partition.Event) error {
	var listed []partition.Listed
	if e.Kind == partition.EventReset {
		var err error
		if listed, err = f.list(ctx, through, e); err != nil {
			return err
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.count[e.Kind]++
	key := string(e.Item.Key)
	switch e.Kind {
	case partition.EventPut:
		if told := f.table[key].Stamp; told > e.Item.Record.Stamp {
			f.w.t.Errorf("version %d of %s was told after version %d", e.Item.Record.Stamp, key, told)
		}
		f.table[key] = e.Item.Record
	case partition.EventDelete:
		delete(f.table, key)
	case partition.EventReset:
		maps.DeleteFunc(f.table, func(key string, _ partition.Record) bool {
			return e.All || f.w.partitionOf(key) == e.Partition
		})
		for _, item := range listed {
			f.table[string(item.Key)] = item.Record
		}
	case partition.EventSynced:
		f.of.Since = e.Checkpoint
		close(f.synced)
		f.synced = make(chan struct{})
	}
	return nil
}

// list lists the keys that a reset concerns.
func (f *follower) list(ctx context.Context, through *Host, e *partition.Event) (items []partition.Listed, err error) {
	l := partition.Listing{Prefix: f.of.Prefix, Values: true, Bytes: 1 << 20}
	if !e.All {
		l.Partitions = []partition.ID{e.Partition}
	}
	for {
		page, err := through.List(ctx, l)
		if err != nil {
			return nil, err
		}
		if items = append(items, page.Items...); page.Next == nil {
			return items, nil
		}
		l.After = page.Next
	}
}

// start follows a node in the background until stop is called.
func (f *follower) start(through id) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	h := f.w.node(through).Host
	go func() {
		defer close(done)
		if err := f.follow(ctx, h); ctx.Err() == nil {
			f.w.t.Errorf("the feed has ended: %v", err)
		}
	}()
	return func() { cancel(); <-done }
}

// awaitSynced waits for the next EventSynced, after skipping so many.
func (f *follower) awaitSynced(times int) {
	f.w.t.Helper()
	for range times {
		f.mu.Lock()
		next := f.synced
		f.mu.Unlock()
		select {
		case <-next:
		case <-time.After(time.Minute):
			f.w.t.Fatal("no checkpoint for a minute")
		}
	}
}

// counted returns how many events of a kind came, and sets the count to 0.
func (f *follower) counted(kind partition.EventKind) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.count[kind]
	f.count[kind] = 0
	return n
}

// expectTable waits until the follower knows the same keys and values as a node lists.
func (f *follower) expectTable(through id) {
	f.w.t.Helper()
	items, err := f.list(context.Background(), f.w.node(through).Host, &partition.Event{All: true})
	if err != nil {
		f.w.t.Fatal(err)
	}
	want := make(map[string]string)
	for _, item := range items {
		want[string(item.Key)] = fmt.Sprint(item.Record.Stamp, string(item.Record.Value))
	}
	var got map[string]string
	for range 1000 {
		got = make(map[string]string)
		f.mu.Lock()
		for key, rec := range f.table {
			got[key] = fmt.Sprint(rec.Stamp, string(rec.Value))
		}
		f.mu.Unlock()
		if maps.Equal(got, want) {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	for key := range want {
		if got[key] != want[key] {
			f.w.t.Errorf("%s: the feed told %q, a listing has %q", key, got[key], want[key])
		}
	}
	f.w.t.Fatalf("after 10 s a feed has told of %d keys, a listing has %d", len(got), len(want))
}

// followEverybody follows a feed through one node after the other, each for some seconds, until done is closed.
func (f *follower) followEverybody(seed uint64, done <-chan struct{}) {
	random := rand.New(rand.NewPCG(seed, 3))
	for {
		select {
		case <-done:
			return
		case <-time.After(time.Duration(random.IntN(500)) * time.Millisecond):
		}
		if n := f.w.pick(random); n != nil {
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(random.IntN(20_000))*time.Millisecond)
			f.follow(ctx, n.Host)
			cancel()
		}
	}
}
