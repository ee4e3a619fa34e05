package host

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
)

// recordingWatcher is a watcher that records its calls.
type recordingWatcher struct {
	mu      sync.Mutex
	entries []string
	ended   bool
}

func (n *recordingWatcher) committed(c replica.CommittedEntry) {
	e := c.Entry
	n.mu.Lock()
	defer n.mu.Unlock()
	n.entries = append(n.entries, fmt.Sprintf("%d %s=%s", e.ID.Seq, e.Key, e.Value))
}

func (n *recordingWatcher) termEnded() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.ended = true
}

func (n *recordingWatcher) read() (list []string, ended bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.entries, n.ended
}

// watchFirst watches partition 0 in the term of the node's map.
func (n *node) watchFirst(w watcher) error {
	term := n.Map().Rows[0].Term
	var err error
	n.core.withWatchers(func() { err = n.core.watchLocked(0, term, w) })
	return err
}

// unwatchFirst undoes watchFirst.
func (n *node) unwatchFirst(w watcher) {
	n.core.withWatchers(func() { n.core.unwatchLocked(0, w) })
}

func TestWatcherIsNotifiedOfEachCommitAndOfPrimaryChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 1, replicas: 2, nodes: 2})
		defer w.close()
		w.put(2, "before", "x")
		var first, second recordingWatcher
		for _, n := range []*recordingWatcher{&first, &second} {
			if err := w.node(1).watchFirst(n); err != nil {
				t.Fatal(err)
			}
		}
		if err := w.node(2).watchFirst(&second); !errors.Is(err, partition.ErrNotPrimary) {
			t.Errorf("watch on a node that is not the primary: %v", err)
		}
		w.put(2, "a", "1")
		w.node(1).unwatchFirst(&second)
		w.put(1, "b", "2")
		if got, ended := first.read(); fmt.Sprint(got) != "[2 a=1 3 b=2]" || ended {
			t.Errorf("the first watcher got %v, ended %t", got, ended)
		}
		if got, ended := second.read(); fmt.Sprint(got) != "[2 a=1]" || ended {
			t.Errorf("the second watcher got %v, ended %t", got, ended)
		}

		w.shared.place(func(int) []id { return []id{2, 1} })
		w.waitUntilPlaced(5 * time.Second)
		w.wait(time.Second, "the watcher learns that the term is over", func() bool { _, ended := first.read(); return ended })
		w.put(1, "c", "3")
		if got, _ := first.read(); len(got) != 2 {
			t.Errorf("after the term the watcher got %v", got)
		}
		w.node(1).unwatchFirst(&first)
	})
}

func TestWatcherIsNotifiedOnClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 1, replicas: 1, nodes: 1})
		w.put(1, "a", "1")
		host := w.node(1)
		var n recordingWatcher
		if err := host.watchFirst(&n); err != nil {
			t.Fatal(err)
		}
		w.close()
		if _, ended := n.read(); !ended {
			t.Error("the watcher was not notified")
		}
		if err := host.watchFirst(&n); !errors.Is(err, partition.ErrUnavailable) {
			t.Errorf("watch after Close: %v", err)
		}
	})
}
