package simulation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
	"pipelinedht/partition/kv"
	"pipelinedht/tests/harness"
)

// watchers checks the watch guarantees through the Go client. Some watchers stall, some disconnect and resume, and one
// connects only occasionally. Their events are recorded, and replayed at the end against a model of all writes.
type watchers struct {
	bursts *loadBursts
	stop   func() // cancels the watches and waits for them to end

	mu    sync.Mutex
	model map[string]*watchedKey
	logs  []*watchLog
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

const watchedPrefix = "seen/"

// startWatchers starts the writers and watchers if world.watchers is set.
func startWatchers(bursts *loadBursts) *watchers {
	world, load := bursts.world, bursts.load
	ws := &watchers{bursts: bursts, stop: func() {}, model: make(map[string]*watchedKey)}
	if !world.watchers {
		return ws
	}

	for writer := range 3 {
		load.spawn(func() { ws.write(writer, world.random(fmt.Sprint("writer of watched keys ", writer))) })
	}
	load.spawn(func() { ws.raceNewWatchers(world.random("newcomers among the watchers")) })

	// With a small receive window, a stalled watcher applies backpressure to the node immediately.
	programs := &apps{world: world, load: load, endpoint: load.c.net.listen(clientPrefix + "watchers")}
	programs.endpoint.window = 1 << 10

	ctx, cancel := context.WithCancel(load.c.ctx)
	var watching sync.WaitGroup
	ws.stop = func() {
		cancel()
		watching.Wait()
	}

	// Most watchers start on the same node, so they share its changefeed polls.
	for i, suffix := range []string{"", "", "", "0/", "", "1/", ""} {
		log := &watchLog{name: fmt.Sprint("watcher ", i), prefix: watchedPrefix + suffix}
		ws.logs = append(ws.logs, log)

		c := programs.newClient(programs.addresses(i/4, world.nodes)...)
		watching.Add(1)
		load.c.tasks.Go(func() {
			defer watching.Done()
			defer c.Close()
			ws.watch(ctx, c, log, watcherBehavior{stalls: i%2 == 1, hangsUp: i%3 == 2, connectsBriefly: i == 6}, world.random(log.name))
		})
	}
	return ws
}

// write changes keys in short bursts. One key gets half of the writes, to expose reordered events. The other keys
// expose lost events.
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
				mayGoOn = ws.put(*key, oneOf(r, 0, 0, 0, 300, 2000, 5000), r) // the largest value exceeds a small world.feedBytes
			}
			if !mayGoOn {
				*key = ""
			}
		}
	}
}

// raceNewWatchers starts short watches, which join a node's changefeed polls, while writes commit less than a round trip
// apart. Each key is written only once, so no later write can mask an event that a long-running watcher loses.
func (ws *watchers) raceNewWatchers(r *rand.Rand) {
	const keys, keysPerNewWatcher, stagger = 24, 3, cloudRoundTrip / 2

	load := ws.bursts.load
	for round := 0; load.next(r, 12*time.Second); round++ {
		var all sync.WaitGroup
		for i := range keys {
			key, r := fmt.Sprintf("%sonce/%d/%d", watchedPrefix, round, i), fork(r)
			if i%keysPerNewWatcher == 0 {
				via := ws.bursts.client(r)
				all.Go(func() { ws.watchBriefly(via, 0, 50*cloudRoundTrip) })
			}
			all.Go(func() { ws.put(key, 0, r) })
			time.Sleep(stagger)
		}
		all.Wait()
	}
}

func (ws *watchers) watchBriefly(via *directClient, since partition.Timestamp, length time.Duration) {
	if via == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ws.bursts.ctx, length)
	defer cancel()
	feed := partition.Changefeed{Prefix: []byte(watchedPrefix), FromNow: true, Since: partition.Checkpoint{Timestamp: since}}
	_ = via.serve(ctx, func(ctx context.Context, t kv.Table) error { // a timeout error is expected
		return t.Changefeed(ctx, feed, func([]partition.Event) error { return nil })
	})
}

// put reports whether the write was acknowledged.
func (ws *watchers) put(key string, padding int, r *rand.Rand) bool {
	value := fmt.Sprint(r.Uint64(), strings.Repeat("v", padding))
	ws.edit(key, func(k *watchedKey) { k.inDoubt = value })

	stamp, ok := ws.send(r, partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: []byte(contentOf(value))})
	if ok {
		ws.edit(key, func(k *watchedKey) { k.values[stamp], k.inDoubt = value, "" })
	}
	return ok
}

func (ws *watchers) delete(key string, r *rand.Rand) {
	ws.edit(key, func(k *watchedKey) { k.deleteSent = ws.bursts.timeline.now() })
	if _, ok := ws.send(r, partition.Op{Kind: partition.OpDelete, Key: []byte(key)}); !ok {
		return
	}

	stamp := ws.timestampAfter(key, r)
	ws.edit(key, func(k *watchedKey) { k.deletedBy = stamp })
}

// timestampAfter returns a timestamp later than all changes to key so far, by writing another key in the same partition. It
// returns endOfTime if that write fails.
func (ws *watchers) timestampAfter(key string, r *rand.Rand) partition.Timestamp {
	neighbor := neighborOf(key, ws.bursts.load.c.partitions)
	stamp, ok := ws.send(r, partition.Op{Kind: partition.OpPut, Key: []byte(neighbor), Value: []byte(contentOf(""))})
	if !ok {
		return endOfTime
	}
	return stamp
}

// neighborOf returns a key that nobody watches, in the same partition as key.
func neighborOf(key string, partitions int) string {
	neighbor := "unseen/"
	for i := 0; partition.Of([]byte(neighbor), partitions) != partition.Of([]byte(key), partitions); i++ {
		neighbor = fmt.Sprint("unseen/", i)
	}
	return neighbor
}

func (ws *watchers) send(r *rand.Rand, op partition.Op) (_ partition.Timestamp, isAcknowledged bool) {
	via := ws.bursts.client(r)
	if via == nil || ws.bursts.load.ctx.Err() != nil {
		return 0, false
	}
	out, _, err := via.Write(ws.bursts.ctx, op)
	return out.Timestamp, err == nil
}

// edit modifies a key's entry in the model, creating the entry if necessary.
func (ws *watchers) edit(key string, change func(*watchedKey)) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.model[key] == nil {
		ws.model[key] = &watchedKey{values: make(map[partition.Timestamp]string)}
	}
	change(ws.model[key])
}

type watcherBehavior struct {
	stalls, hangsUp bool
	connectsBriefly bool // force a checkpoint during writes, connect, and disconnect at the first checkpoint
}

// watch records events until ctx is done. It resumes as docs/guides/watch.md tells an application to.
func (ws *watchers) watch(ctx context.Context, c *client.Client, log *watchLog, behavior watcherBehavior, r *rand.Rand) {
	load := ws.bursts.load
	since := ""
	for ; ctx.Err() == nil; time.Sleep(between(r, 0, 2*time.Second)) {
		if since == "" {
			ws.note(log, record.Event{Kind: record.EventReset, Partition: -1})
		}

		if behavior.connectsBriefly && load.next(r, 4*time.Second) {
			ws.straddleCheckpoint(fork(r))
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

			if behavior.stalls && r.IntN(16) == 0 {
				load.sleep(oneOf(r, 50*time.Millisecond, time.Second, 5*time.Second))
			}
			wantsToGo := (behavior.hangsUp && r.IntN(64) == 0) || (behavior.connectsBriefly && e.Kind == record.EventSynced)
			if wantsToGo && load.ctx.Err() == nil {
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
			ws.mu.Lock()
			defer ws.mu.Unlock()
			checkpoints, err = replay(log, ws.model, ws.bursts.load.c.partitions, ws.bursts.timeline.now())
			return err
		})
		if err != nil {
			return fmt.Errorf("%s: %w", log.name, err)
		}
		note(ws.bursts.load.c.t, "%s agrees with the model at %d checkpoints", log.name, checkpoints)
	}
	return nil
}
