package host

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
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

func (w *world) partitionOf(key string) partition.ID {
	return partition.Of([]byte(key), len(w.shared.latest().Table))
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

func TestAFeedTellsWhatIsThereAndThenWhatChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		for i := range 100 {
			w.put(1, fmt.Sprint("key", i), "old")
		}
		f := newFollower(w)
		f.of.Prefix = []byte("key")
		stop := f.start(2)
		f.awaitSynced(1)
		f.expectTable(1)
		for i := range 50 {
			w.put(3, fmt.Sprint("key", 80+i), "new")
			w.put(3, fmt.Sprint("other", i), "new")
			w.del(1, fmt.Sprint("key", i))
		}
		f.expectTable(1)
		if n := f.counted(partition.EventReset); n != 1 {
			t.Errorf("%d resets, want the one at the beginning", n)
		}
		stop()

		// Through another node it continues from its last checkpoint.
		w.put(1, "key1", "newest")
		w.del(1, "key101")
		puts := f.counted(partition.EventPut)
		stop = f.start(3)
		f.awaitSynced(1)
		f.expectTable(2)
		if n := f.counted(partition.EventReset); n != 0 {
			t.Errorf("%d resets after a short pause, and %d puts before it", n, puts)
		}
		stop()
	})
}

// A client comes back after more writes than a log keeps. Only the partition with so many writes is sent
// again.
func TestAFeedSendsAPartitionAgainWhoseLogDoesNotReachBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		for i := range 100 {
			w.put(1, fmt.Sprint("key", i), "old")
		}
		f := newFollower(w)
		stop := f.start(1)
		f.awaitSynced(1)
		stop()
		f.counted(partition.EventReset)
		busy := w.partitionOf("key7")
		w.del(1, "key7")
		for i := range 100 {
			if key := fmt.Sprint("key", i); i > 10 && w.partitionOf(key) == busy {
				for range 5000 {
					w.put(1, key, "new")
				}
				break
			}
		}
		w.put(1, "key8", "new")
		stop = f.start(2)
		f.expectTable(2)
		if n := f.counted(partition.EventReset); n != 1 {
			t.Errorf("%d partitions were sent again, want 1", n)
		}
		stop()
	})
}

// Others write so much that the log soon ends after the feed's position. No key of the feed is among them, so
// the feed has nothing to tell.
func TestAFeedWithoutNewsIsNotSentAgainHoweverMuchOthersWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 1, 1)
		defer w.close()
		f := newFollower(w)
		f.of.Prefix, f.of.FromNow = []byte("quiet/"), true
		stop := f.start(1)
		f.awaitSynced(1)
		var writers sync.WaitGroup
		for i := range 100 {
			writers.Go(func() {
				for range 200 {
					w.put(1, fmt.Sprint("busy/", i), "new")
				}
			})
		}
		writers.Wait()
		w.put(1, "quiet/1", "news")
		f.awaitSynced(2)
		f.expectTable(1)
		if n := f.counted(partition.EventReset); n != 0 {
			t.Errorf("%d resets, want none", n)
		}
		stop()
	})
}

// For minutes a feed has nothing to tell, while the logs move on. Its checkpoint has to move, too. Otherwise
// the next primary, or the node that its client comes back to, would have to send everything again.
func TestTheCheckpointOfAFeedWithoutNewsMovesForward(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 3, 1, 2, 3)
		defer w.close()
		w.shared.place(spread(2, 3, 1))
		w.waitUntilPlaced(10 * time.Second)
		f := newFollower(w)
		f.of.Prefix, f.of.FromNow = []byte("quiet/"), true
		stop := f.start(3) // it learns of new maps after the primary
		f.awaitSynced(1)
		write := func() {
			for i := range 2000 { // the log keeps the last 3 minutes, and is cut now and then
				w.put(3, fmt.Sprint("busy/", i%10), "new")
				time.Sleep(300 * time.Millisecond)
			}
		}
		write()
		w.shared.place(spread(1, 3, 2))
		w.waitUntilPlaced(10 * time.Second)
		w.put(3, "quiet/1", "news")
		f.expectTable(3)
		write()
		w.kill(1)
		w.put(3, "quiet/1", "more news")
		f.expectTable(3)
		write()
		stop()
		w.put(3, "quiet/2", "news")
		stop = f.start(2)
		f.expectTable(3)
		if n := f.counted(partition.EventReset); n != 0 {
			t.Errorf("%d resets, want none", n)
		}
		stop()
	})
}

// In a cluster of many nodes each answer to a poll may take little memory, because all answers may wait for a
// slow client.
func TestTheAnswerToAPollTakesLittleMoreThanItMay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 1, 1)
		defer w.close()
		q := &rpc.Poll{Bytes: 1000, Parts: []rpc.Part{{At: rpc.Cursor{Kind: rpc.AfterEntry}}}}
		for i := range 10 {
			w.put(1, fmt.Sprint("key", i), noise(i))
		}
		h := w.node(1).Host
		err := h.Execute(rpc.NewCaller(t.Context()), q)
		if body, _ := rpc.EncodeResponse(q, err); len(body) > smallListed || len(q.Parts[0].Changes) == 0 {
			t.Errorf("%d changes in %d bytes", len(q.Parts[0].Changes), len(body))
		}
	})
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
