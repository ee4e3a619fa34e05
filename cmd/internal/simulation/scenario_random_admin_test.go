package simulation

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/soak"
)

// randomAdmin joins, leaves, forgets and recovers nodes at random, several at once, while some are killed or cut off.
// No disk is lost. So once all nodes are in one cluster, each key has the value that was written last, wherever that
// was. Nothing is deleted here, because a key deleted in one cluster may come back from another.
type randomAdmin struct {
	c     *cluster
	m     *machines
	r     *rand.Rand
	names []string
	dead  map[string]func(name string) // starts the node again
	cut   map[string]func()            // heals its network
	// allowed are the values that a key may have. These are the last acknowledged one, and later ones whose
	// outcome is unknown.
	allowed map[string][]string
	changes sync.WaitGroup // running changes of membership

	mu      sync.Mutex
	history []string // logged on failure
}

func TestRandomAdminLosesNothing(t *testing.T) {
	t.Parallel()
	s := soak.Seed(t)
	for round := range uint64(soak.Size(1, 6)) {
		dir := memoryDir(t)
		runSeed(t, s, func(c *cluster) {
			w := &randomAdmin{
				c: c, r: rand.New(rand.NewPCG(s, round)), names: []string{"a", "b", "c", "d"},
				dead: make(map[string]func(string)), cut: make(map[string]func()), allowed: make(map[string][]string),
			}
			w.m = newMachines(c, dir, w.names...)
			replicas := 1 + w.r.IntN(3)
			if round%2 == 1 {
				c.zones = [][]string{{"a", "b"}, {"c"}, {"d"}}
			}

			defer func() {
				if t.Failed() || c.t.Failed() {
					t.Logf("round %d, %d replicas:\n%s", round, replicas, strings.Join(w.history, "\n"))
				}
			}()

			for _, name := range w.names {
				w.m.open(name, func(cfg *Config) { cfg.Replicas = replicas })
				c.awaitReady(c.node(name))
			}
			if w.r.IntN(2) == 0 {
				c.joinFirst(w.names)
			}
			c.net.slow(time.Duration(1+w.r.IntN(20)) * time.Millisecond)

			for i := range 100 {
				w.write(fmt.Sprint("once", i))
			}
			for range 25 {
				for range 10 {
					w.write(fmt.Sprint("k", w.r.IntN(40)))
					w.writeNewKeyTwice()
					time.Sleep(time.Duration(1+w.r.IntN(50)) * time.Millisecond)
				}
				w.step()
				if w.r.IntN(4) == 0 {
					time.Sleep(time.Duration(w.r.IntN(30)) * time.Second)
				}
			}

			w.formCluster()
			for key, may := range w.allowed {
				if got := c.get("a", key); !slices.Contains(may, got) {
					t.Errorf("%s: got %q, want one of %q", key, got, may)
				}
			}
		})
		if t.Failed() {
			return
		}
	}
}

func (w *randomAdmin) logf(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.history = append(w.history, fmt.Sprintf("%9.3f ", time.Since(w.c.startedAt).Seconds())+fmt.Sprintf(format, args...))
}

// write puts a new value through any node.
func (w *randomAdmin) write(key string) {
	name := w.names[w.r.IntN(len(w.names))]
	n := w.c.node(name)
	if n == nil {
		return
	}
	ctx, cancel := timeout(3 * time.Second)
	defer cancel()
	value := fmt.Sprintf("%v through %s", time.Since(w.c.startedAt), name)
	_, _, err := n.Table().Write(ctx, partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: []byte(value)})
	switch {
	case err == nil:
		w.allowed[key] = []string{value}
	case errors.Is(err, partition.ErrUnknown) && w.allowed[key] == nil:
		w.allowed[key] = []string{"-", value}
	case errors.Is(err, partition.ErrUnknown):
		w.allowed[key] = append(w.allowed[key], value)
	}
}

// writeNewKeyTwice makes two writes in quick succession, often in different clusters. No further write hides which wins.
func (w *randomAdmin) writeNewKeyTwice() {
	key := fmt.Sprint("twice", len(w.allowed))
	w.write(key)
	time.Sleep(time.Millisecond)
	w.write(key)
}

// step does one thing to one node. A change of membership continues in the background.
func (w *randomAdmin) step() {
	order := w.r.Perm(len(w.names))
	name, other := w.names[order[0]], w.names[order[1]]
	n := w.c.node(name)
	change := func(what string, f func(context.Context) error) {
		w.changes.Go(func() {
			ctx, cancel := timeout(30 * time.Second)
			defer cancel()
			w.logf("%s %s ...", name, what)
			w.logf("%s %s: %v", name, what, f(ctx))
		})
	}

	switch k := w.r.IntN(16); {
	case n == nil && k < 3:
		w.logf("start %s", name)
		w.dead[name](name)
		delete(w.dead, name)
	case n == nil:
	case k == 0 && len(w.dead) < len(w.names)-1:
		w.logf("kill %s", name)
		w.dead[name] = w.m.kill([]string{name})
	case k <= 2 && w.cut[name] != nil:
		w.logf("heal %s", name)
		w.cut[name]()
		delete(w.cut, name)
	case k == 2:
		w.logf("cut %s off", name)
		w.cut[name] = w.c.cutOff(name, slices.DeleteFunc(slices.Clone(w.names), func(o string) bool { return o == name })...)
	case k == 3:
		change("leaves", func(ctx context.Context) error { return n.Leave(ctx, false) })
	case k <= 8:
		change("joins "+other, func(ctx context.Context) error { return w.join(ctx, n, other) })
	case k <= 13 && (w.dead[other] != nil || w.cut[other] != nil):
		lose := w.r.IntN(3) > 0
		change(fmt.Sprintf("forgets %s, with its data: %v", other, lose), func(ctx context.Context) error {
			_, err := n.Forget(ctx, other, lose)
			return err
		})
	case k == 14:
		change("is recovered", n.Recover)
	}
}

// join accepts the loss of the earlier writes if the join is refused, as its error advises.
func (w *randomAdmin) join(ctx context.Context, n *Node, other string) error {
	contacts := []admin.Contact{{Name: other, Address: other + ":1"}}
	_, err := n.Join(ctx, contacts)
	if errors.Is(err, admin.ErrConflict) && strings.Contains(err.Error(), "--lose-data") {
		_, err = n.JoinLosingData(ctx, contacts)
	}
	return err
}

// formCluster brings all nodes into the cluster of the first one, as their errors tell an operator to.
func (w *randomAdmin) formCluster() {
	for _, heal := range w.cut {
		heal()
	}
	for name, start := range w.dead {
		start(name)
	}
	w.changes.Wait()
	w.logf("all are there")
	w.c.eventually(time.Hour, "one cluster", func() error {
		time.Sleep(20 * time.Second)
		var errs []error
		for _, name := range w.names {
			if err := w.converge(name); err != nil {
				w.logf("%s: %v", name, err)
				errs = append(errs, err)
			}
		}
		return errors.Join(append(errs, w.acceptLoss())...)
	})
}

// acceptLoss ends the first node's wait for the survivors of a recovery, all of which have just tried to join it.
func (w *randomAdmin) acceptLoss() error {
	n := w.c.node(w.names[0])
	if m := n.Membership().Raft.Map(); m == nil || !m.Recovery.IsWaiting() {
		return nil
	}
	ctx, cancel := timeout(time.Minute)
	defer cancel()
	return fmt.Errorf("accepted the loss: %v", n.AcceptLoss(ctx))
}

// converge takes one step. An error says that there may be more to do.
func (w *randomAdmin) converge(name string) error {
	n, first := w.c.node(name), w.names[0]
	mbr, m := n.Membership(), n.Ring()
	ctx, cancel := timeout(5 * time.Minute)
	defer cancel()
	switch {
	case mbr.IsRecovered(), mbr.Quorum.Err() != nil:
		return fmt.Errorf("recovered: %v", n.Recover(ctx))
	case mbr.HasEnded():
		return fmt.Errorf("left: %v", n.Leave(ctx, false))
	}
	var forgotten []error
	for _, p := range m.Peers {
		if m.IsDown(p.ID) { // it is in another cluster, and stays listed while it shares a partition with another such node
			_, err := n.Forget(ctx, p.ID.String(), true)
			forgotten = append(forgotten, fmt.Errorf("forgot %s: %v", p.Name, err))
		}
	}
	if forgotten != nil {
		return errors.Join(forgotten...)
	}
	if !slices.Contains(n.Peers(), first) {
		return fmt.Errorf("joined: %v", w.join(ctx, n, first))
	}
	return nil
}
