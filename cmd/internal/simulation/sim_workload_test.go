package simulation

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

// workload runs HTTP clients against all nodes of a cluster, including those that are joining or leaving. They read
// and write registers, share a lock, long-poll and watch. One more client writes each key only once, and all of these
// keys must be there in the end.
type workload struct {
	c     *cluster
	main  partition.ClusterID
	pause time.Duration   // maximum pause between a client's operations
	ctx   context.Context // canceled to stop the clients
	stop  context.CancelFunc
	wg    sync.WaitGroup
	start time.Time
	// history is checked outside the synctest bubble, because the checker's timeout needs real time.
	history *lincheck.History
	lock    clients.Lock
	waits   clients.Waits
	// mirrors are caches maintained by watches. Two mirror the registers, and share a changefeed when they use the same
	// node. The third mirrors the write-once keys.
	mirrors []*harness.Mirror
	// rejoining has the names of nodes that have restarted empty. They must never serve another cluster.
	rejoining sync.Map
	// admitted has the names of the nodes that have been members. See isBound.
	admitted sync.Map
	// mayLackJournals is set when journals of changed keys may have been lost to a full disk, a rollback or an
	// overflow. An incremental backup may then contain whole partitions.
	mayLackJournals atomic.Bool

	mu     sync.Mutex
	nodes  []*usedNode
	failed []error  // operations that failed without any effect
	once   []string // keys whose write was acknowledged; the value is the key
}

type usedNode struct {
	name   string
	inUse  context.Context // canceled when clients must stop using the node
	hangUp func()
}

const (
	workClients = 6
	workKeys    = 6
	// workWindow is how long a key is used. Keys are rotated because operations with an unknown outcome accumulate in a
	// key's history.
	workWindow = 2 * time.Minute
	// workInterval is a pause between operations that suits tests lasting a few minutes.
	workInterval = 100 * time.Millisecond
	// onceInterval is the longest pause between keys that are written only once.
	onceInterval = 2 * time.Second
	// slowdown multiplies the TTLs and waits of the simulated clients, which send requests less often than clients in
	// tests with real processes.
	slowdown = 10
	// notifyTimeout is how soon after a change a long poll must return.
	notifyTimeout = 5 * time.Minute
	// maxWatchDuration is the longest that a client watches before it disconnects.
	maxWatchDuration = time.Minute
)

// newWorkload returns a workload that has no clients yet. The nodes belong to one cluster.
func newWorkload(c *cluster, pause time.Duration, nodes ...string) *workload {
	w := &workload{
		c:       c,
		main:    c.nodes[nodes[0]].Membership().Record.Cluster,
		pause:   pause,
		start:   time.Now(),
		history: lincheck.NewHistory(),
		lock:    clients.Lock{Key: "lock", TTL: slowdown * time.Second},
		waits:   clients.Waits{NotifyTimeout: notifyTimeout},
		mirrors: []*harness.Mirror{harness.NewMirror("w"), harness.NewMirror("w"), harness.NewMirror("once-")},
	}
	w.history.Lifetime = c.lifetime
	// Lock.MinTTL is not set, because a holder can lose the lock at any time: a joining node may merge a newer lock
	// that was acquired while it was standalone. The key's history models this.
	w.ctx, w.stop = context.WithCancel(c.ctx)
	w.use(nodes)
	return w
}

// startWorkload starts clients that use registers, write-once keys, listings, a lock, long polls and watches.
func startWorkload(c *cluster, seed uint64, pause time.Duration, nodes ...string) *workload {
	w := newWorkload(c, pause, nodes...)
	next := uint64(0)
	run := func(count int, use func(context.Context, *clients.Client)) {
		for range count {
			one := &clients.Client{Rand: rand.New(rand.NewPCG(seed, next)), Send: w.send}
			next++
			w.spawn(func() { use(w.ctx, one) })
		}
	}
	run(workClients, w.useRegisters)
	run(1, w.writeOnce)
	run(1, w.list)
	run(3, w.lock.Run)
	run(1, w.waits.Run)
	for _, mirror := range w.mirrors {
		mirror.AllowOlderVersions = !c.hasFixedMembers
		run(1, func(ctx context.Context, c *clients.Client) { w.watch(ctx, c, mirror) })
	}
	return w
}

// use sets the nodes that the clients use from now on. Requests that wait at any other node are cancelled.
func (w *workload) use(names []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.nodes = slices.DeleteFunc(w.nodes, func(n *usedNode) bool {
		gone := !slices.Contains(names, n.name)
		if gone {
			n.hangUp()
		}
		return gone
	})
	for _, name := range names {
		if !slices.ContainsFunc(w.nodes, func(n *usedNode) bool { return n.name == name }) {
			n := &usedNode{name: name}
			n.inUse, n.hangUp = context.WithCancel(context.Background())
			w.nodes = append(w.nodes, n)
		}
	}
}

// pick returns a random node in use, or nil if that node is down or no node is in use. The context is canceled when
// clients must stop using the node.
func (w *workload) pick(r *rand.Rand) (n *Node, inUse context.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.nodes) == 0 {
		return nil, nil
	}
	one := w.nodes[r.IntN(len(w.nodes))]
	return w.c.node(one.name), one.inUse
}

// runningMembers returns the nodes that run, and are in the workload's cluster.
func (w *workload) runningMembers() (nodes []*Node) {
	for _, name := range w.c.members(w.main) {
		if n := w.c.node(name); n != nil {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// isOutside reports whether a node is running outside the workload's cluster. Rejoining nodes always count as members.
func (w *workload) isOutside(name string) bool {
	n := w.c.node(name)
	_, isRejoining := w.rejoining.Load(name)
	return n != nil && !isRejoining && n.Membership().Record.Cluster != w.main
}

// isBound reports whether a node may serve only the workload's cluster, even after it has left. That holds for every node
// that has been a member, unless it is configured to serve alone.
func (w *workload) isBound(name string) bool {
	_, wasAdmitted := w.admitted.Load(name)
	servesAlone, _ := w.c.servesAlone.Load(name)
	return wasAdmitted && servesAlone != true
}

// next sleeps for a random duration up to longest. It returns false if the workload stops first.
func (w *workload) next(r *rand.Rand, longest time.Duration) bool {
	return w.sleep(between(r, 0, longest))
}

// spawn runs client in a goroutine. workload.halt waits for it to return.
func (w *workload) spawn(client func()) {
	w.wg.Add(1)
	w.c.tasks.Go(func() {
		defer w.wg.Done()
		client()
	})
}

// sleep waits for d. It returns false if the workload stops first.
func (w *workload) sleep(d time.Duration) bool {
	select {
	case <-w.ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// send implements clients.Client.Send.
func (w *workload) send(ctx context.Context, c *clients.Client, in lincheck.Input) (out lincheck.Output, v harness.Outcome) {
	v = harness.Failed
	if n, inUse := w.pick(c.Rand); n != nil {
		ctx, hangUp := context.WithCancel(ctx)
		defer hangUp()
		defer context.AfterFunc(inUse, hangUp)()
		out, v = w.do(ctx, n, c.Rand.IntN(workClients), in)
	}
	if v != harness.Done {
		time.Sleep(workInterval)
	}
	return out, v
}

// do sends a request through n, and records the response in the history. If n was not in the cluster then, the
// outcome is unknown.
func (w *workload) do(ctx context.Context, n *Node, client int, in lincheck.Input) (lincheck.Output, harness.Outcome) {
	v := w.record(n)
	reply, result, err := harness.SendContext(ctx, v, client, w.c.client(n.Name()), in)
	if result == harness.Failed && ctx.Err() == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.failed = append(w.failed, fmt.Errorf("%+v at %v through %s: %w", in, w.history.Now(), n.Name(), err))
	}
	if result == harness.Invalid {
		w.c.t.Errorf("through %s: %v", n.Name(), err)
	}
	if v.wasOutside() {
		return lincheck.Output{}, harness.Unknown
	}
	return reply.Output, result
}

// requestRecorder records a request to a node that may join or leave during the request. It implements
// harness.Recorder.
type requestRecorder struct {
	w          *workload
	n          *Node
	membership *member.Member // at the start of the request; nil for a rejoining node, which always counts as a member
	isBound    bool           // see workload.isBound
}

func (w *workload) record(n *Node) *requestRecorder {
	if _, ok := w.rejoining.Load(n.Name()); ok {
		return &requestRecorder{w: w, n: n}
	}
	return &requestRecorder{w: w, n: n, membership: n.Membership(), isBound: w.isBound(n.Name())}
}

// wasOutside reports whether the response may come from outside the workload's cluster. A bound node's responses must
// all be the cluster's, so the checks judge them like a member's.
func (v *requestRecorder) wasOutside() bool { return !v.isBound && v.wasNoMember() }

// wasNoMember reports whether the node was outside the workload's cluster at any time during the request.
func (v *requestRecorder) wasNoMember() bool {
	return v.membership != nil && (v.n.Membership() != v.membership || v.membership.Record.Cluster != v.w.main)
}

// stayedOutside reports whether the node was outside the workload's cluster throughout the request.
func (v *requestRecorder) stayedOutside() bool {
	isUnchanged := v.w.c.node(v.n.Name()) == v.n && v.n.Membership() == v.membership
	return isUnchanged && v.membership.Record.Cluster != v.w.main
}

func (v *requestRecorder) Now() time.Duration { return v.w.history.Now() }

func (v *requestRecorder) Record(client int, in lincheck.Input, out lincheck.Output, called time.Duration) {
	in.Node = v.n.Name()
	if v.isBound && !out.Unknown && v.stayedOutside() {
		v.w.c.t.Errorf("%s has left its cluster, but responded to %+v with %+v at %v", in.Node, in, out, v.Now())
	}

	ok := true
	if v.wasOutside() {
		in, out, ok = nonMemberEntry(in, out)
	}
	if ok {
		v.w.history.Record(client, in, out, called)
	}
}

// nonMemberEntry returns the history entry for a request to a node outside the workload's cluster. A later join may
// merge a write made on that node, so the write is recorded as unconditional, with an unknown outcome. ok is false for
// reads and rejected writes, which are not recorded.
func nonMemberEntry(in lincheck.Input, out lincheck.Output) (_ lincheck.Input, _ lincheck.Output, ok bool) {
	if in.Kind == lincheck.Read || out.Refused {
		return in, out, false
	}
	return in.Unconditional(), lincheck.Output{Unknown: true}, true
}

func (w *workload) useRegisters(_ context.Context, c *clients.Client) {
	tags := make(map[string]string) // last ETag seen for each key
	name := c.Rand.Uint64()
	for i := 0; w.next(c.Rand, w.pause); i++ {
		key := w.key(c.Rand)
		in := lincheck.Random(c.Rand, key, tags[key], fmt.Sprintf("%x.%d", name, i))
		in.TTL, in.Wait = slowdown*in.TTL, slowdown*in.Wait
		if out, _ := w.send(context.Background(), c, in); out.Tag != "" {
			tags[key] = out.Tag
		}
	}
}

// key returns one of the keys that are in use now.
func (w *workload) key(r *rand.Rand) string {
	return w.prefix() + strconv.Itoa(r.IntN(workKeys))
}

// prefix returns the prefix of the keys currently in use.
func (w *workload) prefix() string { return fmt.Sprintf("w%d-", time.Since(w.start)/workWindow) }

// list pages through the keys in use, fetching each page from a random node. A page is recorded as a read of every key
// in its range, including absent keys.
func (w *workload) list(_ context.Context, c *clients.Client) {
	prefix, after := "", ""
	for w.next(c.Rand, w.pause) {
		n, _ := w.pick(c.Rand)
		if n == nil {
			continue
		}
		if now := w.prefix(); now != prefix {
			prefix, after = now, ""
		}

		query := url.Values{"prefix": {prefix}, "after": {after}, "values": {""}, "limit": {strconv.Itoa(1 + c.Rand.IntN(workKeys))}}
		v, called := w.record(n), w.history.Now()
		a, err := w.c.client(n.Name()).Do("GET", "/db?"+query.Encode(), nil, "Accept", "application/json")
		if err != nil || v.wasOutside() {
			continue // retry the same page
		}

		var page struct {
			Records []harness.Record
			Next    string
		}
		if err := json.Unmarshal([]byte(a.Body), &page); err != nil {
			w.c.t.Errorf("a page of a listing: %v: %s", err, a.Body)
		}

		found := make(map[string]lincheck.Output)
		for _, r := range page.Records {
			found[r.Key] = lincheck.Output{Found: true, Value: r.Value, Tag: strconv.Quote(r.ETag)}
		}
		for i := range workKeys {
			if key := prefix + strconv.Itoa(i); key > after && (page.Next == "" || key <= page.Next) {
				w.history.Record(workClients, lincheck.Input{Kind: lincheck.Read, Key: key, Node: n.Name()}, found[key], called)
			}
		}
		after = page.Next
	}
}

// writeOnce keeps writing new keys, each exactly once.
func (w *workload) writeOnce(_ context.Context, c *clients.Client) {
	for i := 0; w.next(c.Rand, onceInterval); i++ {
		n, _ := w.pick(c.Rand)
		if n == nil {
			continue
		}
		v := w.record(n)
		key := fmt.Sprintf("once-%d", i)
		if err := w.c.client(n.Name()).Put(key, key); err == nil && !v.wasOutside() {
			w.noteOnce(key)
		}
	}
}

// noteOnce records a key whose only write was acknowledged.
func (w *workload) noteOnce(key string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.once = append(w.once, key)
}

// watch keeps a mirror up to date through a series of watches on random nodes, with pauses between them.
func (w *workload) watch(ctx context.Context, c *clients.Client, mirror *harness.Mirror) {
	for ctx.Err() == nil {
		if n, inUse := w.pick(c.Rand); n != nil {
			following, hangUp := context.WithTimeout(ctx, time.Duration(c.Rand.Int64N(int64(maxWatchDuration))))
			stop := context.AfterFunc(inUse, hangUp)
			_ = mirror.Follow(following, w.c.client(n.Name())) // faults may break the watch
			stop()
			hangUp()
		}
		time.Sleep(time.Duration(c.Rand.Int64N(int64(maxWatchDuration / 4))))
	}
}

// halt stops the clients, and checks nothing.
func (w *workload) halt() {
	w.stop()
	w.wg.Wait()
}

// end stops the clients and reports their violations. The history is checked later, by runSeed.
func (w *workload) end() {
	w.c.t.Helper()
	for _, text := range w.finish() {
		w.c.t.Error(text)
	}
}

// finish is like end, but returns the violations instead of failing the test.
func (w *workload) finish() (violations []string) {
	w.c.t.Helper()
	w.halt()
	all, open := w.history.Size()
	note(w.c.t, "%d operations, %d of them left open, %d failed", all, open, len(w.failed))
	w.c.histories = append(w.c.histories, w.history)
	for _, mirror := range w.mirrors {
		if err := w.awaitMirror(mirror); err != nil {
			violations = append(violations, fmt.Sprintf("the mirror differs from what a reader sees: %v", err))
		}
		events, resets, problems := mirror.Received()
		note(w.c.t, "a watch has received %d events, %d of them resets", events, resets)
		violations = append(violations, problems...)
	}
	for _, check := range []func() ([]string, string){w.lock.Check, w.waits.Check} {
		found, summary := check()
		note(w.c.t, "%v", summary)
		violations = append(violations, found...)
	}
	return violations
}

// awaitMirror waits until the mirror equals what a reader sees.
func (w *workload) awaitMirror(mirror *harness.Mirror) error {
	ctx, cancel := context.WithCancel(w.c.ctx)
	one := &clients.Client{Rand: rand.New(rand.NewPCG(0, 0))}
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	watching.Go(func() { w.watch(ctx, one, mirror) })
	return harness.PollEvery(100*time.Millisecond, time.Minute, func() error { return mirror.Compare(w.c.client(w.nodes[0].name)) })
}

// expectOnce checks that every acknowledged write-once key has its value.
func (w *workload) expectOnce(names ...string) {
	w.c.t.Helper()
	for i, key := range w.once {
		if value, found, err := w.c.client(names[i%len(names)]).Get(key); err != nil || value != key {
			w.c.t.Errorf("%s, written once: got %q, %t, %v", key, value, found, err)
		}
	}
}

func TestLinearizabilityCheckerAllowsWritesMergedFromOutsideCluster(t *testing.T) {
	type one struct {
		in         lincheck.Input
		out        lincheck.Output
		wasOutside bool
	}

	const tag = "7" // ETag of the value "1"
	unknown, refused := lincheck.Output{Unknown: true}, lincheck.Output{Refused: true, Tag: tag}
	first := one{in: lincheck.Input{Kind: lincheck.Write, Value: "1"}, out: lincheck.Output{Tag: tag}}
	reads := func(value string) one {
		tags := map[string]string{"1": tag, "2": "8"}
		return one{in: lincheck.Input{Kind: lincheck.Read}, out: lincheck.Output{Found: value != "", Value: value, Tag: tags[value]}}
	}
	elsewhere := func(kind lincheck.Kind, demanded string, out lincheck.Output) one {
		in := lincheck.Input{Kind: kind, Tag: demanded}
		if kind.Unconditional() == lincheck.Write {
			in.Value = "2"
		}
		return one{in, out, true}
	}
	done := lincheck.Output{Tag: "8"}

	for _, test := range []struct {
		name string
		ops  []one
		want bool
	}{
		{"a value nobody wrote", []one{first, reads("2")}, false},
		{"a create that came along", []one{first, elsewhere(lincheck.Create, "", done), reads("2")}, true},
		{"an unknown create that came along", []one{first, elsewhere(lincheck.Create, "", unknown), reads("2")}, true},
		{"a create that was refused", []one{first, elsewhere(lincheck.Create, "", refused), reads("2")}, false},
		{"a create that did not come along", []one{first, elsewhere(lincheck.Create, "", done), reads("1")}, true},
		{"a read", []one{first, {in: lincheck.Input{Kind: lincheck.Read}, out: lincheck.Output{Found: true, Value: "2"}, wasOutside: true}}, true},
		{"a delete that came along", []one{first, elsewhere(lincheck.Remove, "", lincheck.Output{Found: true}), reads("")}, true},
		{"a write that came and went", []one{first, elsewhere(lincheck.Write, "", done), reads("2"), reads("1")}, false},
		{"a replacement that came along", []one{first, elsewhere(lincheck.Replace, "6", done), reads("2")}, true},
	} {
		h := lincheck.NewHistory()
		for i, op := range test.ops {
			in, out, ok := op.in, op.out, true
			if op.wasOutside {
				in, out, ok = nonMemberEntry(in, out)
			}
			if ok {
				h.Record(i, in, out, h.Now())
			}
		}

		violations, err := h.Check()
		if got := len(violations) == 0; err != nil || got != test.want {
			t.Errorf("%s: got linearizable %v, want %v; %v", test.name, got, test.want, err)
		}
	}
}

// restartEmpty kills or powers off an in-memory node, restarts it, and waits until it has rejoined. Clients keep using
// the node, and all its responses are recorded in the history.
func (w *workload) restartEmpty(r *rand.Rand, name string) {
	w.c.t.Helper()
	back := func() {}
	if r.IntN(2) == 0 {
		back = w.c.net.powerOff(name + ":1")
	}
	w.c.kill(name)
	time.Sleep([]time.Duration{0, 500 * time.Millisecond, 2 * time.Second, 10 * time.Second}[r.IntN(4)])
	back()
	w.rejoining.Store(name, true)
	defer w.rejoining.Delete(name)
	n := w.c.open(name)
	w.c.eventually(time.Minute, name+" back in its cluster", func() error {
		if id := n.Membership().Record.Cluster; id != w.main {
			return fmt.Errorf("it is in cluster %v", id)
		}
		return n.Ready()
	})
}
