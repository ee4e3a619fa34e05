package simulation

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
	"pipelinedht/tests/harness"
)

// watchers checks the guarantees of a watch from the seat of the Go client. Some of them stall, and some hang up and resume.
// They only record their events. In the end those are replayed against the model, which by then has all writes.
type watchers struct {
	bursts *loadBursts
	stop   func() // returns when the watches have ended

	mu    sync.Mutex
	model map[string]*watchedKey
	logs  []*watchLog
}

// watchedKey is what the one writer of a key was told. The key is never used again after its delete, or after a write without
// a definite outcome. So its versions give the order of its states.
type watchedKey struct {
	values     map[partition.Stamp]string // of the acknowledged puts
	deleteSent time.Duration              // 0: not yet
	deletedBy  partition.Stamp            // the acknowledged delete has this timestamp or a lower one; 0: there is none
}

// watchLog has the events of one watcher, across all its connections.
type watchLog struct {
	name, prefix string
	events       []watchEvent
}

type watchEvent struct {
	record.Event
	at time.Duration
}

const (
	watchedPrefix = "seen/"
	// endOfTime is a checkpoint that covers all writes.
	endOfTime = partition.Stamp(math.MaxUint64)
)

// startWatchers starts the writers and the watchers, if the world has any.
func startWatchers(bursts *loadBursts) *watchers {
	world, load := bursts.world, bursts.load
	ws := &watchers{bursts: bursts, stop: func() {}, model: make(map[string]*watchedKey)}
	if !world.watchers {
		return ws
	}

	for writer := range 3 {
		load.spawn(func() { ws.write(writer, world.random(fmt.Sprint("writer of watched keys ", writer))) })
	}

	// A small window lets the node feel a stall at once.
	programs := &apps{world: world, load: load, endpoint: load.c.net.listen(clientPrefix + "watchers")}
	programs.endpoint.window = 1 << 10

	ctx, cancel := context.WithCancel(load.c.ctx)
	var watching sync.WaitGroup
	ws.stop = func() {
		cancel()
		watching.Wait()
	}

	// Most begin at the same node, where they share its polls.
	for i, suffix := range []string{"", "", "", "0/", "", "1/"} {
		log := &watchLog{name: fmt.Sprint("watcher ", i), prefix: watchedPrefix + suffix}
		ws.logs = append(ws.logs, log)

		c := programs.newClient(programs.addresses(i/4, world.nodes)...)
		watching.Add(1)
		load.c.tasks.Go(func() {
			defer watching.Done()
			defer c.Close()
			ws.watch(ctx, c, log, watchHabits{stalls: i%2 == 1, hangsUp: i%3 == 2}, world.random(log.name))
		})
	}
	return ws
}

// write changes keys in short runs. One key gets half of the writes, and so shows events out of order. The others show lost ones.
func (ws *watchers) write(writer int, r *rand.Rand) {
	keys := make([]string, 8)
	for created := 0; ws.bursts.load.next(r, 3*time.Second); {
		for range oneOf(r, 1, 4, 12) {
			key := &keys[r.IntN(2)*r.IntN(len(keys))]
			isNew := *key == ""
			if isNew {
				created++
				*key = fmt.Sprintf("%s%d/%d", watchedPrefix, writer, created)
			}

			mayGoOn := false
			if !isNew && r.IntN(8) == 0 {
				ws.delete(*key, r)
			} else {
				mayGoOn = ws.put(*key, r)
			}
			if !mayGoOn {
				*key = ""
			}
		}
	}
}

// put reports whether the write was acknowledged.
func (ws *watchers) put(key string, r *rand.Rand) bool {
	value := fmt.Sprint(r.Uint64(), strings.Repeat("v", oneOf(r, 0, 0, 300, 2000)))
	ws.edit(key, func(*watchedKey) {})

	stamp, ok := ws.send(r, partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: []byte(contentOf(value))})
	if ok {
		ws.edit(key, func(k *watchedKey) { k.values[stamp] = value })
	}
	return ok
}

// delete deletes a key. That tells no timestamp, but a later write to its partition gets a higher one.
func (ws *watchers) delete(key string, r *rand.Rand) {
	ws.edit(key, func(k *watchedKey) { k.deleteSent = ws.bursts.timeline.now() })
	if _, ok := ws.send(r, partition.Op{Kind: partition.OpDelete, Key: []byte(key)}); !ok {
		return
	}

	partitions := ws.bursts.load.c.partitions
	neighbor := "unseen/"
	for i := 0; partition.Of([]byte(neighbor), partitions) != partition.Of([]byte(key), partitions); i++ {
		neighbor = fmt.Sprint("unseen/", i)
	}

	stamp, ok := ws.send(r, partition.Op{Kind: partition.OpPut, Key: []byte(neighbor), Value: []byte(contentOf(""))})
	if !ok {
		stamp = endOfTime
	}
	ws.edit(key, func(k *watchedKey) { k.deletedBy = stamp })
}

func (ws *watchers) send(r *rand.Rand, op partition.Op) (_ partition.Stamp, isAcknowledged bool) {
	via := ws.bursts.client(r)
	if via == nil || ws.bursts.load.ctx.Err() != nil {
		return 0, false
	}
	out, _, err := via.Write(ws.bursts.ctx, op)
	return out.Stamp, err == nil
}

// edit changes a key of the model, which it adds if need be.
func (ws *watchers) edit(key string, change func(*watchedKey)) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.model[key] == nil {
		ws.model[key] = &watchedKey{values: make(map[partition.Stamp]string)}
	}
	change(ws.model[key])
}

// watchHabits apply while the workload runs.
type watchHabits struct{ stalls, hangsUp bool }

// watch records events until ctx is done. It resumes as docs/guides/watch.md tells an application to.
func (ws *watchers) watch(ctx context.Context, c *client.Client, log *watchLog, habits watchHabits, r *rand.Rand) {
	load := ws.bursts.load
	since := ""
	for ; ctx.Err() == nil; time.Sleep(between(r, 0, 2*time.Second)) {
		if since == "" {
			ws.note(log, record.Event{Kind: record.EventReset, Partition: -1})
		}

		for e, err := range c.Watch(ctx, client.Watching{Prefix: log.prefix, Since: since}) {
			if err != nil {
				break
			}

			ws.note(log, e)
			switch e.Kind {
			case record.EventReset:
				since = ""
			case record.EventSynced:
				since = e.ID
			}

			if habits.stalls && r.IntN(16) == 0 {
				load.sleep(oneOf(r, 50*time.Millisecond, time.Second, 5*time.Second))
			}
			if habits.hangsUp && r.IntN(64) == 0 && load.ctx.Err() == nil {
				break
			}
		}
	}
}

func (ws *watchers) note(log *watchLog, e record.Event) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	log.events = append(log.events, watchEvent{e, ws.bursts.timeline.now()})
}

// check waits until each watcher has all changes, and returns the first violation. The workload must have halted.
func (ws *watchers) check() error {
	defer ws.stop()

	for _, log := range ws.logs {
		var checkpoints int
		err := harness.PollEvery(5*time.Second, 2*time.Minute, func() (err error) {
			checkpoints, err = ws.replay(log)
			return err
		})
		if err != nil {
			return fmt.Errorf("%s: %w", log.name, err)
		}
		note(ws.bursts.load.c.t, "%s agrees with the model at %d checkpoints", log.name, checkpoints)
	}
	return nil
}

// replay applies a watcher's events to a cache. It compares that with the model at each checkpoint, and in the end.
func (ws *watchers) replay(log *watchLog) (checkpoints int, _ error) {
	ws.mu.Lock()
	defer ws.mu.Unlock()

	cache := &watchCache{
		model: ws.model, prefix: log.prefix, partitions: ws.bursts.load.c.partitions,
		versions: make(map[string]partition.Stamp), isStale: make(map[string]bool),
	}
	for _, e := range log.events {
		if err := cache.apply(e); err != nil {
			return 0, fmt.Errorf("at %v: %w", e.at, err)
		}
		if e.Kind == record.EventSynced {
			checkpoints++
		}
	}

	if checkpoints == 0 {
		return 0, fmt.Errorf("got no checkpoint among %d events", len(log.events))
	}
	if err := cache.compare(endOfTime, ws.bursts.timeline.now()); err != nil {
		return 0, fmt.Errorf("in the end: %w", err)
	}
	return checkpoints, nil
}

// watchCache is what an application makes of its events.
type watchCache struct {
	model      map[string]*watchedKey
	prefix     string
	partitions int

	versions map[string]partition.Stamp // removed: endOfTime, since nothing may follow that
	isStale  map[string]bool            // after a reset, until the key comes again
}

func (c *watchCache) apply(e watchEvent) error {
	switch e.Kind {
	case record.EventPut:
		return c.put(e.Key, partition.Stamp(e.Version), string(e.Value))
	case record.EventDelete:
		return c.remove(e.Key, e.at)
	case record.EventReset:
		for key := range c.versions {
			if e.Partition < 0 || partition.Of([]byte(key), c.partitions) == partition.ID(e.Partition) {
				c.isStale[key] = true
			}
		}
	case record.EventSynced:
		return c.sync(e.ID, e.at)
	}
	return nil
}

func (c *watchCache) put(key string, version partition.Stamp, value string) error {
	k := c.model[key]
	if k == nil || !strings.HasPrefix(key, c.prefix) {
		return fmt.Errorf("got %s, which nobody has written under %s", key, c.prefix)
	}
	if want, isAcknowledged := k.values[version]; isAcknowledged && value != want {
		return fmt.Errorf("version %d of %s is %.30q, want %.30q", version, key, value, want)
	}
	if version < c.versions[key] {
		return fmt.Errorf("got version %d of %s after %s", version, key, describeVersion(c.versions[key]))
	}

	c.versions[key] = version
	delete(c.isStale, key)
	return nil
}

func (c *watchCache) remove(key string, at time.Duration) error {
	if k := c.model[key]; k == nil || k.deleteSent == 0 || at < k.deleteSent {
		return fmt.Errorf("has lost %s, which nobody had deleted", key)
	}
	c.versions[key] = endOfTime
	delete(c.isStale, key)
	return nil
}

func (c *watchCache) sync(id string, at time.Duration) error {
	checkpoint, err := partition.ParseCheckpoint(id)
	if err != nil {
		return err
	}
	for key := range c.isStale {
		if err := c.remove(key, at); err != nil {
			return fmt.Errorf("after a reset: %w", err)
		}
	}
	return c.compare(checkpoint.Stamp, at)
}

// compare checks that the cache has each acknowledged change up to a timestamp, or a later state.
func (c *watchCache) compare(upTo partition.Stamp, at time.Duration) error {
	for key, k := range c.model {
		got := c.versions[key]
		mayHaveComeAndGone := got == 0 && k.deleteSent != 0 && k.deleteSent <= at
		if !strings.HasPrefix(key, c.prefix) || mayHaveComeAndGone {
			continue
		}

		var want partition.Stamp
		for version := range k.values {
			if version <= upTo {
				want = max(want, version)
			}
		}
		if k.deletedBy != 0 && k.deletedBy <= upTo {
			want = endOfTime
		}
		if got < want {
			return fmt.Errorf("up to %d, %s has %s, want %s", upTo, key, describeVersion(got), describeVersion(want))
		}
	}
	return nil
}

func describeVersion(version partition.Stamp) string {
	switch version {
	case 0:
		return "no event"
	case endOfTime:
		return "its delete"
	}
	return fmt.Sprint("version ", uint64(version))
}
