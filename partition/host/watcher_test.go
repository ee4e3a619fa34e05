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

// notes is a watcher that writes down its calls.
type notes struct {
	mu   sync.Mutex
	list []string
	over bool
}

func (n *notes) committed(c replica.CommittedEntry) {
	e := c.Entry
	n.mu.Lock()
	defer n.mu.Unlock()
	n.list = append(n.list, fmt.Sprintf("%d %s=%s", e.ID.Seq, e.Key, e.Value))
}

func (n *notes) termEnded() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.over = true
}

func (n *notes) read() (list []string, over bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.list, n.over
}

// watchFirst watches partition 0 in the term of the node's map.
func (n *node) watchFirst(w watcher) error {
	term := n.Map().Table[0].Term
	n.core.mu.Lock()
	defer n.core.mu.Unlock()
	return n.core.watchLocked(0, term, w)
}

// unwatchFirst ends watchFirst.
func (n *node) unwatchFirst(w watcher) {
	n.core.mu.Lock()
	defer n.core.mu.Unlock()
	n.core.unwatchLocked(0, w)
}

func TestAWatcherIsToldOfEveryChangeAndOfTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 2, 1, 2)
		defer w.close()
		w.put(2, "before", "x")
		var first, second notes
		for _, n := range []*notes{&first, &second} {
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
		if got, over := first.read(); fmt.Sprint(got) != "[2 a=1 3 b=2]" || over {
			t.Errorf("the first watcher was told %v, over %t", got, over)
		}
		if got, over := second.read(); fmt.Sprint(got) != "[2 a=1]" || over {
			t.Errorf("the second watcher was told %v, over %t", got, over)
		}

		w.shared.place(func(int) []id { return []id{2, 1} })
		w.waitUntilPlaced(5 * time.Second)
		w.wait(time.Second, "the watcher hears that the term is over", func() bool { _, over := first.read(); return over })
		w.put(1, "c", "3")
		if got, _ := first.read(); len(got) != 2 {
			t.Errorf("after the end the watcher was told %v", got)
		}
		w.node(1).unwatchFirst(&first)
	})
}

func TestAWatcherHearsThatItsHostHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 1, 1)
		w.put(1, "a", "1")
		host := w.node(1)
		var n notes
		if err := host.watchFirst(&n); err != nil {
			t.Fatal(err)
		}
		w.close()
		if _, over := n.read(); !over {
			t.Error("the watcher was not told")
		}
		if err := host.watchFirst(&n); !errors.Is(err, partition.ErrUnavailable) {
			t.Errorf("watch after the end: %v", err)
		}
	})
}
