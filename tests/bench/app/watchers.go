package app

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// watchers is a group of clients that all watch one prefix until the process exits.
type watchers struct {
	prefix  string
	count   int
	failed  chan error
	written atomic.Int64
	pending sync.Map // maps each key with undelivered events to its *delivery
}

// delivery tracks which watchers have received the event for one write.
type delivery struct {
	seen    []bool // indexed by watcher; filters out duplicate events
	reached atomic.Int64
	done    chan struct{}
}

// startWatchers returns once the load's watches are established.
func (a *App) startWatchers(load Load) error {
	if a.watchers != nil {
		return nil
	}
	w := &watchers{prefix: load.Prefix, count: load.Watchers, failed: make(chan error, load.Watchers)}
	a.watchers = w

	cluster := a.cluster
	for i := range w.count {
		// Rotate the addresses to spread the watchers, because a client may prefer its first address.
		cluster.Addresses = slices.Concat(cluster.Addresses[1:], cluster.Addresses[:1])
		client, err := a.connect(cluster)
		if err != nil {
			return err
		}

		ready := make(chan struct{})
		onReady := sync.OnceFunc(func() { close(ready) })
		go func() {
			err := client.(PrefixClient).Watch(context.Background(), w.prefix, onReady, func(key string) { w.receive(i, key) })
			w.failed <- fmt.Errorf("a watch has ended: %w", err)
		}()
		select {
		case <-ready:
		case err := <-w.failed:
			return err
		case <-time.After(callTimeout):
			return fmt.Errorf("watch %d was not established within %v", i, callTimeout)
		}
	}
	return nil
}

// deliver writes a key, and waits until every watcher has seen it. Each key is new, so a store cannot coalesce the
// events.
func (w *watchers) deliver(ctx context.Context, writer Client, value []byte) error {
	key := fmt.Sprint(w.prefix, w.written.Add(1))
	d := &delivery{seen: make([]bool, w.count), done: make(chan struct{})}
	w.pending.Store(key, d)
	defer w.pending.Delete(key)
	if err := writer.Put(ctx, key, value); err != nil {
		return err
	}

	select {
	case <-d.done:
		return nil
	case err := <-w.failed:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%s has reached only %d of %d watchers", key, d.reached.Load(), w.count)
	}
}

func (w *watchers) receive(watcher int, key string) {
	pending, _ := w.pending.Load(key)
	d, ok := pending.(*delivery)
	if !ok || d.seen[watcher] {
		return
	}
	d.seen[watcher] = true
	if d.reached.Add(1) == int64(w.count) {
		close(d.done)
	}
}
