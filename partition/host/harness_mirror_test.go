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

// mirror maintains a local copy of the keys from a changefeed, and can resume the changefeed through another node.
type mirror struct {
	w     *world
	feed  partition.Changefeed
	stall func() // unless nil, it is called before each group of events

	mu     sync.Mutex
	table  map[string]partition.Record
	count  map[partition.EventKind]int
	synced chan struct{} // closed, and replaced, by each EventSynced
}

func newMirror(w *world) *mirror {
	return &mirror{
		w: w, table: make(map[string]partition.Record), count: make(map[partition.EventKind]int), synced: make(chan struct{}),
	}
}

// follow applies a node's changefeed until it ends.
func (m *mirror) follow(ctx context.Context, through *Host) error {
	return through.Changefeed(ctx, m.feed, func(events []partition.Event) error {
		if m.stall != nil {
			m.stall()
		}
		for i := range events {
			if err := m.apply(ctx, through, &events[i]); err != nil {
				return err
			}
		}
		return nil
	})
}

func (m *mirror) apply(ctx context.Context, through *Host, e *partition.Event) error {
	var listed []partition.Listed
	if e.Kind == partition.EventReset {
		var err error
		if listed, err = m.list(ctx, through, e); err != nil {
			return err
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.count[e.Kind]++
	key := string(e.Item.Key)
	switch e.Kind {
	case partition.EventPut:
		if previous := m.table[key].Timestamp; previous > e.Item.Record.Timestamp {
			m.w.t.Errorf("version %d of %s arrived after version %d", e.Item.Record.Timestamp, key, previous)
		}
		m.table[key] = e.Item.Record
	case partition.EventDelete:
		delete(m.table, key)
	case partition.EventReset:
		maps.DeleteFunc(m.table, func(key string, _ partition.Record) bool {
			return e.All || m.w.partitionOf(key) == e.Partition
		})
		for _, item := range listed {
			m.table[string(item.Key)] = item.Record
		}
	case partition.EventSynced:
		m.feed.Since = e.Checkpoint
		close(m.synced)
		m.synced = make(chan struct{})
	}
	return nil
}

// list lists the keys that a reset concerns.
func (m *mirror) list(ctx context.Context, through *Host, e *partition.Event) (items []partition.Listed, err error) {
	l := partition.Listing{Prefix: m.feed.Prefix, Values: true, Bytes: 1 << 20}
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
func (m *mirror) start(through id) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	h := m.w.node(through).Host
	go func() {
		defer close(done)
		if err := m.follow(ctx, h); ctx.Err() == nil {
			m.w.t.Errorf("the changefeed has ended: %v", err)
		}
	}()
	return func() { cancel(); <-done }
}

// awaitSynced waits for the given number of additional EventSynced events.
func (m *mirror) awaitSynced(times int) {
	m.w.t.Helper()
	for range times {
		m.mu.Lock()
		next := m.synced
		m.mu.Unlock()
		select {
		case <-next:
		case <-time.After(time.Minute):
			m.w.t.Fatal("no checkpoint for a minute")
		}
	}
}

// takeCount returns how many events of a kind have arrived, and resets the count.
func (m *mirror) takeCount(kind partition.EventKind) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := m.count[kind]
	m.count[kind] = 0
	return n
}

// expectSameAs waits until the mirror has the same keys and values as a node lists.
func (m *mirror) expectSameAs(through id) {
	m.w.t.Helper()
	items, err := m.list(context.Background(), m.w.node(through).Host, &partition.Event{All: true})
	if err != nil {
		m.w.t.Fatal(err)
	}
	want := make(map[string]string)
	for _, item := range items {
		want[string(item.Key)] = fmt.Sprint(item.Record.Timestamp, string(item.Record.Value))
	}

	var got map[string]string
	for range 1000 {
		got = make(map[string]string)
		m.mu.Lock()
		for key, rec := range m.table {
			got[key] = fmt.Sprint(rec.Timestamp, string(rec.Value))
		}
		m.mu.Unlock()
		if maps.Equal(got, want) {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}

	for key := range want {
		if got[key] != want[key] {
			m.w.t.Errorf("%s: the changefeed has %q, a listing has %q", key, got[key], want[key])
		}
	}
	m.w.t.Fatalf("after 10 s the changefeed has %d keys, a listing has %d", len(got), len(want))
}

// followRandomNodes follows one node after another, each for some seconds, until done is closed.
func (m *mirror) followRandomNodes(seed uint64, done <-chan struct{}) {
	random := rand.New(rand.NewPCG(seed, 3))
	for {
		select {
		case <-done:
			return
		case <-time.After(time.Duration(random.IntN(500)) * time.Millisecond):
		}
		if n := m.w.pick(random); n != nil {
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(random.IntN(20_000))*time.Millisecond)
			m.follow(ctx, n.Host)
			cancel()
		}
	}
}
