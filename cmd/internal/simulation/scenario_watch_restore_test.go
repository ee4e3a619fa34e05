package simulation

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/client/private"
	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// A restore of all disks loses acknowledged writes, which the other workloads' checks forbid. So this test has its own
// writer, and gives the watch oracle a new model for each history (P26).
func TestWatchesResetAfterRestoredImagesButNotAfterRollingRestarts(t *testing.T) {
	t.Parallel()
	base := soak.Seed(t)
	for i := range uint64(soak.Size(2, 8)) {
		t.Run(fmt.Sprint(base+i), func(t *testing.T) {
			t.Parallel()
			dir := memoryDir(t)
			runSeed(t, base+i, func(c *cluster) {
				nodes := []int{3, 1, 3, 5}[(base+i-1)%4]
				h := startHistories(startMachines(c, dir, numbered("n", nodes)...), harness.Rand(base+i, 0))

				steps := []func(){h.restoreStopped, h.restoreRunning, h.restartTwiceInTurn}
				for _, step := range h.r.Perm(len(steps)) {
					steps[step]()
					h.awaitAgreement()
				}
			})
		})
	}
}

// histories runs watchers on a cluster whose history is replaced by each restore.
type histories struct {
	*machines
	r       *rand.Rand
	mirror  *harness.Mirror // follows the manual's rules over plain HTTP
	created int             // keys so far; none is reused after its delete

	mu       sync.Mutex
	model    map[string]*watchedKey // of the present history
	watchers []*historyWatcher
}

// historyWatcher has the events of one watch since the last restore.
type historyWatcher struct {
	watchLog
	needsReset bool // the watcher has a cache of a lost history
	resets     int  // of all keys
	isAway     atomic.Bool
}

func startHistories(m *machines, r *rand.Rand) *histories {
	if len(m.names) > 1 {
		m.formCluster(m.names...)
	}
	h := &histories{machines: m, r: r, mirror: harness.NewMirror(watchedPrefix), model: make(map[string]*watchedKey)}
	h.write()

	m.c.tasks.Go(func() {
		for i := 0; m.c.ctx.Err() == nil; i++ {
			_ = h.mirror.Follow(m.c.ctx, m.c.client(m.names[i%len(m.names)])) // nodes are often down
			time.Sleep(time.Second)
		}
	})

	// Each watcher reaches only one node, so that every node has to judge a checkpoint.
	for _, name := range slices.Repeat(m.names, 2) {
		w := &historyWatcher{name: "the watcher at " + name, prefix: watchedPrefix}
		h.watchers = append(h.watchers, w)
		c := m.c.clientThrough(name, func() bool { return !w.isAway.Load() })
		m.c.tasks.Go(func() {
			defer c.Close()
			h.watch(c, w)
		})
	}
	h.awaitAgreement()
	return h
}

// clientThrough returns a Go client that can connect only to one node, and only while mayDial says so.
func (c *cluster) clientThrough(name string, mayDial func() bool) *client.Client {
	endpoint := c.net.listen(fmt.Sprint(clientPrefix, "watcher of ", name))
	through := client.New(name + ":1")
	private.Of(through).DialWith(func(ctx context.Context, _, address string) (net.Conn, error) {
		if !mayDial() || address != name+":1" {
			return nil, errRefused
		}
		return endpoint.dial(ctx, address)
	})
	through.Waits = func(error) {} // instead of logging
	return through
}

func (h *histories) watch(c *client.Client, w *historyWatcher) {
	for e, err := range c.Watch(h.c.ctx, client.Watching{Prefix: watchedPrefix}) {
		if err != nil {
			if h.c.ctx.Err() == nil {
				h.c.t.Errorf("%s has ended: %v", w.name, err)
			}
			return
		}

		h.mu.Lock()
		w.events = append(w.events, watchEvent{e, h.now()})
		if e.Kind == record.EventReset && e.Partition < 0 {
			w.resets++
			w.needsReset = false
		}
		if e.Kind == record.EventSynced && w.needsReset {
			h.c.t.Errorf("%s has resumed across a restore at %v", w.name, h.now())
			w.needsReset = false
		}
		h.mu.Unlock()
	}
}

func (h *histories) now() time.Duration { return time.Since(h.c.startedAt) }

// write creates some keys, and overwrites or deletes others. It then lets checkpoints advance, or not.
func (h *histories) write() {
	h.c.awaitOneMap(h.names)
	via := oneOf(h.r, h.names...)
	existing := h.list()
	for _, old := range existing[:min(len(existing), 3)] {
		if h.r.IntN(2) == 0 {
			h.put(via, old.Key)
			continue
		}
		h.edit(old.Key, func(k *watchedKey) { k.deleteSent = h.now() })
		h.c.send(via, "DELETE", harness.KeyPath(old.Key), "")
		later := h.versionOf(h.c.send(via, "PUT", harness.KeyPath(neighborOf(old.Key, h.c.partitions)), "").Header.Get("ETag"))
		h.edit(old.Key, func(k *watchedKey) { k.deletedBy = later })
	}
	for range 4 {
		h.created++
		h.put(via, fmt.Sprint(watchedPrefix, h.created))
	}
	time.Sleep(oneOf(h.r, time.Second, time.Second, 35*time.Second))
}

func (h *histories) put(via, key string) {
	value := fmt.Sprint(h.r.Uint64())
	etag := h.c.send(via, "PUT", harness.KeyPath(key), value).Header.Get("ETag")
	h.edit(key, func(k *watchedKey) { k.values[h.versionOf(etag)] = value })
}

func (h *histories) versionOf(etag string) (version partition.Timestamp) {
	_, err := fmt.Sscan(strings.Trim(etag, `"`), (*uint64)(&version))
	harness.Must(h.c.t, err)
	return version
}

func (h *histories) edit(key string, change func(*watchedKey)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.model[key] == nil {
		h.model[key] = &watchedKey{values: make(map[partition.Timestamp]string)}
	}
	change(h.model[key])
}

func (h *histories) list() (records []harness.Record) {
	h.c.eventually(time.Minute, "a listing", func() (err error) {
		records, err = h.c.client(h.names[0]).List(watchedPrefix)
		return err
	})
	return records
}

// awaitAgreement applies the oracle to each watcher's events in the present history, and compares the mirror with a listing.
func (h *histories) awaitAgreement() {
	for _, w := range h.watchers {
		w.isAway.Store(false)
	}
	for _, w := range h.watchers {
		err := harness.PollEvery(time.Second, 2*time.Minute, func() error {
			h.mu.Lock()
			defer h.mu.Unlock()
			_, err := replay(&w.watchLog, h.model, h.c.partitions, h.now())
			return err
		})
		if err != nil {
			h.c.t.Fatalf("%s: %v", w.name, err)
		}
	}
	harness.Must(h.c.t, harness.PollEvery(time.Second, 2*time.Minute, func() error { return h.mirror.Compare(h.c.client(h.names[0])) }))
}

// keepSomeAway makes one watcher of each node stay away once it is disconnected, until awaitAgreement.
func (h *histories) keepSomeAway() {
	for _, w := range h.watchers[:len(h.names)] {
		w.isAway.Store(true)
	}
}

func (h *histories) restoreStopped() {
	start := h.stop(h.names)
	images := h.takeImages()
	for _, name := range h.names {
		start(name)
	}
	h.restore(images)
}

// restoreRunning is the hard case: a watcher's checkpoint may be older than the images while its cache is newer.
func (h *histories) restoreRunning() {
	h.write()
	synctest.Wait()
	h.restore(h.takeImages())
}

func (h *histories) takeImages() (restores []func()) {
	for _, name := range h.names {
		restores = append(restores, h.takeImage(name))
	}
	return restores
}

// restore writes keys that the images lack, and then restarts all nodes from the images.
func (h *histories) restore(images []func()) {
	h.write()
	h.keepSomeAway()
	closed := time.UnixMicro(int64(h.c.node(h.names[0]).Ring().Timestamp))
	start := h.killOrPowerOff(h.r)(h.names)
	for _, restore := range images {
		restore()
	}
	// Closed timestamps may run ahead of the clocks by some seconds. A quicker restore would be like a clock that is set back.
	time.Sleep(max(time.Until(closed), 0) + time.Second)

	h.mu.Lock()
	h.model = make(map[string]*watchedKey)
	for _, w := range h.watchers {
		w.events, w.needsReset = nil, true
	}
	h.mu.Unlock()

	for _, name := range shuffled(h.r, h.names) {
		start(name)
	}
	for _, r := range h.list() {
		h.edit(r.Key, func(k *watchedKey) { k.values[h.versionOf(r.ETag)] = r.Value })
	}
	h.write()

	// The watchers that are away must still be reset when no process of the restore is left.
	if h.r.IntN(2) == 0 && len(h.names) > 1 {
		h.restartInTurn()
	}
}

func (h *histories) restartInTurn() {
	for _, name := range shuffled(h.r, h.names) {
		h.stop([]string{name})(name)
		h.c.awaitReady(h.c.node(name))
		h.c.awaitOneMap(h.names)
	}
}

func (h *histories) restartTwiceInTurn() {
	if len(h.names) == 1 {
		return
	}

	before := h.resets()
	h.keepSomeAway()
	for range 2 {
		h.restartInTurn()
		h.write()
	}
	h.awaitAgreement()
	if resets := h.resets() - before; resets > 0 {
		h.c.t.Errorf("rolling restarts have reset %d watches, want none", resets)
	}
}

func (h *histories) resets() (total int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, w := range h.watchers {
		total += w.resets
	}
	return total
}

func TestFollowersOfDeadClusterRetrySlowlyAndAreSoonCurrent(t *testing.T) {
	t.Parallel()
	const outage, maxDialsPerMinute, catchUp = 3 * time.Minute, 30, 30 * time.Second
	followers := soak.Size(30, 1000)
	dir := memoryDir(t)

	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a", "b", "c")
		m.formCluster(m.names...)
		c.putAll("a", numbered("flags/", 20), contentOf("on"))

		var dials, current atomic.Int64
		for i := range followers {
			follower := c.clientThrough(m.names[i%3], func() bool { return dials.Add(1) > 0 })
			ctx := client.WithWatchStatus(c.ctx, func(error) { current.Add(-1) }, func() { current.Add(1) })
			c.tasks.Go(func() {
				defer follower.Close()
				loaded := sync.OnceFunc(func() { current.Add(1) })
				for flags, err := range follower.Follow(ctx, "flags/") {
					if !errors.Is(err, context.Canceled) && len(flags) != 20 {
						t.Errorf("follower %d has %d keys, want 20: %v", i, len(flags), err)
					}
					loaded()
				}
			})
		}
		awaitCurrent := func(want int) {
			c.eventually(catchUp, fmt.Sprint(want, " followers are current"), func() error {
				if got := current.Load(); got != int64(want) {
					return fmt.Errorf("%d are", got)
				}
				return nil
			})
		}
		awaitCurrent(followers)

		start := m.kill(m.names)
		awaitCurrent(0)
		time.Sleep(outage - time.Minute)
		before := dials.Load()
		time.Sleep(time.Minute)
		perAddress := float64(dials.Load()-before) / float64(followers*len(m.names))
		if perAddress > maxDialsPerMinute {
			t.Errorf("a follower dials each node %.1f times a minute, want at most %d", perAddress, maxDialsPerMinute)
		}

		returned := time.Now()
		for _, name := range m.names {
			start(name)
		}
		awaitCurrent(followers)
		note(t, "%d followers dialled each node %.1f times a minute, and were current after %v", followers, perAddress, time.Since(returned))
	})
}
