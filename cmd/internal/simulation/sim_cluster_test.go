package simulation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// Nodes are accessed through node.WhiteBox, which exposes their internals.
type (
	Node   = node.WhiteBox
	Config = node.Config
)

// cluster holds all nodes of one test. They run in a synctest bubble, on an in-memory network.
type cluster struct {
	t                            *testing.T
	net                          *network
	startedAt                    time.Time
	log                          *slog.Logger
	mu                           sync.Mutex // guards nodes during concurrent access
	nodes                        map[string]*Node
	partitions                   int
	replicas                     int
	shortLogs                    bool
	indexStepDelay, compareEvery time.Duration
	// hasFixedMembers means that no node joins during the workload, so no join can merge older versions of its keys.
	hasFixedMembers bool
	// pausedAnchor is the index, in key order, of the key that decides a transaction started by pauseAfter.
	pausedAnchor int
	// options change the Config of every node.
	options []func(*Config)
	// zones lists the node names in each zone. Unlisted nodes have no zone.
	zones [][]string
	// hosts is the simulated DNS, for host names with several addresses.
	hosts map[string][]netip.Addr
	// ctx is canceled when the test ends, even on failure, to stop the goroutines in tasks.
	ctx     context.Context
	tasks   sync.WaitGroup
	clients map[string]*harness.Client // keyed by node name; guarded by mu
	// justBooted makes the machine of a starting node look as if it had booted seconds ago.
	justBooted bool
	// drift is how much faster or slower a node's clock may run: 0.05 is 5 %.
	drift           float64
	monotonicClocks sync.Map // the *driftingClock of each node's latest start, by name
	// servesAlone has a bool for each node's latest start, by name: Config.ServeAfterLeave.
	servesAlone sync.Map
	// maxClockOffset is how far the wall clocks of two machines may differ.
	maxClockOffset time.Duration
	clockOffsets   map[string]time.Duration // the error of each machine's wall clock; guarded by mu
	clockRandom    *rand.Rand               // generates clock offsets and drift; guarded by mu
	// mayDiverge is set once a test has restored a disk image. Until then, any report of diverged maps fails the test.
	mayDiverge atomic.Bool
	// histories holds the histories of finished workloads, for the linearizability check.
	histories []*lincheck.History
}

// runSim runs f with a cluster that has no nodes yet, in simulated time. Then it closes all nodes, and
// checks that their budgets are empty, and that the histories of the workloads are linearizable.
func runSim(t *testing.T, f func(c *cluster)) {
	t.Helper()
	for _, violation := range runSimUnchecked(t, f) {
		t.Error(violation)
	}
}

// runSimUnchecked is like runSim, but returns the violations instead of failing the test.
func runSimUnchecked(t *testing.T, f func(c *cluster)) (violations []lincheck.Violation) {
	t.Helper()
	return runSeed(t, soak.Seed(t), f)
}

// runSeed runs f with an empty cluster in simulated time, and returns the workloads' linearizability violations.
func runSeed(t *testing.T, seed uint64, f func(c *cluster)) (violations []lincheck.Violation) {
	t.Helper()
	var histories []*lincheck.History
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{
			t: t, net: newNetwork(seed), startedAt: time.Now(), nodes: make(map[string]*Node), clients: make(map[string]*harness.Client),
			clockOffsets: make(map[string]time.Duration), clockRandom: rand.New(rand.NewPCG(seed, 1)), partitions: 16,
		}
		var end func()
		c.ctx, end = context.WithCancel(context.Background())
		c.log = slog.New(slog.DiscardHandler)
		if testing.Verbose() && os.Getenv("NODE_LOG") != "" {
			c.log = slog.New(slog.NewTextHandler(os.Stderr, nil))
		}

		defer func() {
			end()
			c.tasks.Wait()
			for _, user := range c.clients {
				user.Close()
			}
			var budgets budgets
			if !hasRaceDetector() { // it would report the search, because a timer that fires later does not synchronize with it
				budgets = c.findBudgets()
			}
			for name := range c.nodes {
				c.stop(name)
			}
			budgets.awaitEmpty(t)
			histories = c.histories
		}()

		f(c)
	})

	for _, h := range histories {
		found, err := h.Check()
		if err != nil {
			t.Error(err)
		}
		violations = append(violations, found...)
	}
	return violations
}

// client returns an HTTP client for a node. It stays valid across the node's restarts.
func (c *cluster) client(of string) *harness.Client {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.clients[of] == nil {
		endpoint := c.net.listen(clientPrefix + of)
		dial := func(ctx context.Context, _, address string) (net.Conn, error) { return endpoint.dial(ctx, address) }
		c.clients[of] = harness.NewClientVia(dial, of+":1")
	}
	return c.clients[of]
}

// lifetime returns how long a key with this TTL may appear to live under clock drift. The bounds rely on each node
// learning its peers' time at least once a minute.
func (c *cluster) lifetime(ttl time.Duration) (shortest, longest time.Duration) {
	wrong := time.Duration(c.drift * float64(ttl))
	return ttl - 2*wrong - time.Duration(c.drift*float64(time.Minute)), ttl + 2*wrong + 20*time.Second
}

// config returns the configuration of the named node, whose address is NAME:1.
func (c *cluster) config(name string) Config {
	endpoint := c.net.listen(name + ":1")
	zone := ""
	for i, names := range c.zones {
		if slices.Contains(names, name) {
			zone = fmt.Sprint("zone", i)
		}
	}
	cfg := Config{
		Name:           name,
		Zone:           zone,
		Listener:       endpoint,
		Partitions:     c.partitions,
		Replicas:       c.replicas,
		ShortLogs:      c.shortLogs,
		IndexStepDelay: c.indexStepDelay,
		CompareEvery:   c.compareEvery,
		Logger:         c.log,
		Dial:           endpoint.dial,
		MonotonicClock: c.startMonotonicClock(name).read,
		RawWallClock:   c.wallClock(name),
		WrapRaftCommit: func(commit func() error) error { return commit() }, // a simulated disk needs no real fsync
		Lookup: func(_ context.Context, host string) ([]netip.Addr, error) {
			if addresses, ok := c.hosts[host]; ok {
				return addresses, nil
			}
			return nil, errors.New("no such host")
		},
	}
	for _, option := range c.options {
		option(&cfg)
	}
	return cfg
}

// wallClock returns the machine's raw wall clock. It is off by up to c.maxClockOffset, until a test sets it.
func (c *cluster) wallClock(name string) func() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.clockOffsets[name]; !known && c.maxClockOffset > 0 { // keep an existing offset
		c.clockOffsets[name] = time.Duration(c.clockRandom.Int64N(int64(c.maxClockOffset)))
	}
	return func() time.Time {
		c.mu.Lock()
		defer c.mu.Unlock()
		return time.Now().Add(c.clockOffsets[name])
	}
}

// setClock sets the offset of the machine's wall clock.
func (c *cluster) setClock(name string, wrong time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clockOffsets[name] = wrong
}

// start starts a node and waits until it is ready.
func (c *cluster) start(name string, options ...func(*Config)) *Node {
	c.t.Helper()
	n := c.open(name, options...)
	c.awaitReady(n)
	return n
}

// open starts a node, and does not wait until it is ready.
func (c *cluster) open(name string, options ...func(*Config)) *Node {
	c.t.Helper()
	n, err := c.tryOpen(name, options...)
	if err != nil {
		c.t.Fatalf("start %s: %v", name, err)
	}
	return n
}

func (c *cluster) tryOpen(name string, options ...func(*Config)) (*Node, error) {
	cfg := c.config(name)
	for _, option := range options {
		option(&cfg)
	}
	if cfg.Secret != "" || cfg.SecretFile != "" {
		_, err := keepSecretsInUse()
		harness.Must(c.t, err)
	}

	cfg.Logger = slog.New(slog.NewMultiHandler(cfg.Logger.Handler(), c.divergenceAlarm()))
	opened, err := node.Open(c.t.Context(), cfg)
	if err != nil {
		return nil, err
	}

	n := &Node{Node: opened}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes[name] = n
	c.servesAlone.Store(name, cfg.ServeAfterLeave)
	return n, nil
}

// inMemoryByChoice stands for --host NAME --in-memory --insecure --retire-on-leave=false. Such a node may share a cluster
// with nodes on disk. Like a scratch node, it needs no --join, and can collect conflicting writes after a leave.
func inMemoryByChoice(cfg *Config) {
	cfg.Host, cfg.Insecure, cfg.ServeAfterLeave = cfg.Name, true, true
}

// at returns an option that makes a node listen on address instead of NAME:1.
func (c *cluster) at(address string) func(*Config) {
	return func(cfg *Config) {
		cfg.Listener.Close()
		endpoint := c.net.listen(address)
		cfg.Listener, cfg.Dial = endpoint, endpoint.dial
	}
}

func (c *cluster) startAll(names ...string) {
	for _, name := range names {
		c.start(name)
	}
}

// startCluster starts the nodes and joins them to the first node.
func (c *cluster) startCluster(names ...string) {
	c.t.Helper()
	c.startAll(names...)
	c.joinFirst(names)
}

// joinFirst joins the remaining nodes to names[0], one at a time.
func (c *cluster) joinFirst(names []string) {
	c.t.Helper()
	for _, name := range names[1:] {
		c.join(name, names[0])
	}
}

// node returns the named node, or nil if it is not running.
func (c *cluster) node(name string) *Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[name]
}

func (c *cluster) take(name string) *Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.nodes[name]
	delete(c.nodes, name)
	return n
}

// stop closes a node, allowing one second for handing over its roles.
func (c *cluster) stop(name string) {
	c.t.Helper()
	n := c.take(name)
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if err := n.Close(ctx); err != nil {
		c.t.Errorf("close %s: %v", name, err)
	}
}

// crash closes a node without a handover.
func (c *cluster) crash(name string) {
	n := c.take(name)
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	n.Close(ctx) // errors are expected
}

// join joins the named node through the first node in others that responds.
func (c *cluster) join(name string, others ...string) admin.JoinReport {
	c.t.Helper()
	report, err := c.tryJoin(name, others...)
	if err != nil {
		c.t.Fatalf("%s joins %v: %v", name, others, err)
	}
	return report
}

func (c *cluster) tryJoin(name string, others ...string) (admin.JoinReport, error) {
	return c.tryJoinOf(c.node(name), others...)
}

func (c *cluster) tryJoinOf(n *Node, others ...string) (admin.JoinReport, error) {
	ctx, cancel := timeout(joinTimeout)
	defer cancel()
	return n.Join(ctx, contactsOf(others))
}

const joinTimeout = 5 * time.Minute

func contactsOf(names []string) (contacts []admin.Contact) {
	for _, name := range names {
		contacts = append(contacts, admin.Contact{Name: name, Address: name + ":1"})
	}
	return contacts
}

func (c *cluster) leave(name string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	if err := c.nodes[name].Leave(ctx, false); err != nil {
		c.t.Fatalf("%s leaves: %v", name, err)
	}
}

func timeout(d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), d)
}

func (c *cluster) put(name, key, value string) {
	c.t.Helper()
	op := partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: []byte(value)}
	if _, _, err := c.nodes[name].Table().Write(context.Background(), op); err != nil {
		c.t.Fatalf("put %s through %s: %v", key, name, err)
	}
}

func (c *cluster) putAll(name string, keys []string, value string) {
	c.t.Helper()
	for _, k := range keys {
		c.put(name, k, value)
	}
}

func (c *cluster) del(name, key string) {
	c.t.Helper()
	op := partition.Op{Kind: partition.OpDelete, Key: []byte(key)}
	if _, _, err := c.nodes[name].Table().Write(context.Background(), op); err != nil {
		c.t.Fatalf("delete %s through %s: %v", key, name, err)
	}
}

// get reads through a node; missing keys read as "-".
func (c *cluster) get(name, key string) string {
	c.t.Helper()
	value, err := read(context.Background(), c.nodes[name], key)
	if err != nil {
		c.t.Fatalf("get %s through %s: %v", key, name, err)
	}
	return value
}

type kind uint8

const (
	get kind = iota
	put
)

type request struct {
	kind       kind
	key, value string
}

type outcome struct {
	value string // set only for a get
	err   error
}

func execute(n *Node, s request) outcome {
	if s.kind == get {
		value, err := read(context.Background(), n, s.key)
		return outcome{value, err}
	}
	_, _, err := n.Table().Write(context.Background(), partition.Op{Kind: partition.OpPut, Key: []byte(s.key), Value: []byte(s.value)})
	return outcome{err: err}
}

func read(ctx context.Context, n *Node, key string) (string, error) {
	r, err := n.Table().Get(ctx, []byte(key), 64<<10)
	if err != nil {
		return "", err
	}
	defer r.Close()
	if !r.Found {
		return "-", nil
	}
	return string(r.Record.Value), nil
}

// keys lists the keys that a node is primary for, sorted.
func (c *cluster) keys(name string) []string {
	c.t.Helper()
	var keys []string
	page, err := c.nodes[name].Table().List(context.Background(), partition.Listing{Own: true, Bytes: 1 << 20})
	if err != nil || page.Next != nil {
		c.t.Fatalf("keys of %s: up to %q, %v", name, page.Next, err)
	}
	for _, item := range page.Items {
		keys = append(keys, string(item.Key))
	}
	return keys
}

// numbered returns prefix1 to prefixN.
func numbered(prefix string, n int) []string {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprintf("%s%d", prefix, i+1)
	}
	return keys
}

// members lists the nodes that are in a cluster, sorted.
func (c *cluster) members(id partition.ClusterID) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var names []string
	for name, n := range c.nodes {
		if n.Membership().Record.Cluster == id {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// isLeader reports whether the node is running and believes it is the Raft leader.
func (c *cluster) isLeader(name string) bool {
	n := c.node(name)
	if n == nil {
		return false
	}
	l := n.Membership()
	id, ok := l.Raft.Leader()
	return ok && id == l.Record.Node
}

func (c *cluster) forget(by, name string, loseData bool) (admin.ForgetReport, error) {
	ctx, cancel := timeout(time.Minute)
	defer cancel()
	return c.nodes[by].Forget(ctx, name, loseData)
}

// cutOff partitions a node from others, until heal is called.
func (c *cluster) cutOff(name string, others ...string) (heal func()) {
	var heals []func()
	for _, other := range others {
		heals = append(heals, c.net.partition(name+":1", other+":1"))
	}
	return func() {
		for _, f := range heals {
			f()
		}
	}
}

// startUnreplicated starts nodes a, b and c with one replica per partition. It writes "v" to 60 keys and returns the
// keys.
func (c *cluster) startUnreplicated() []string {
	c.t.Helper()
	c.start("a", func(cfg *Config) { cfg.Replicas = 1 })
	c.startAll("b", "c")
	c.join("b", "a")
	c.join("c", "a")
	all := numbered("k", 60)
	c.putAll("a", all, "v")
	return all
}

// startThree starts nodes a, b and c with three replicas per partition. It writes "v" to 30 keys and returns the keys.
func (c *cluster) startThree() []string {
	c.t.Helper()
	c.startCluster("a", "b", "c")
	all := numbered("k", 30)
	c.putAll("a", all, "v")
	return all
}

// kill ends nodes as kill -9 would.
func (c *cluster) kill(names ...string) {
	for _, name := range names {
		c.net.kill(name + ":1")
		c.crash(name)
	}
}

// withJoin returns an option equivalent to --join.
func withJoin(addresses ...string) func(*Config) {
	return func(cfg *Config) {
		for _, a := range addresses {
			cfg.Join = append(cfg.Join, admin.Contact{Address: a})
		}
	}
}

// joining is withJoin for the addresses of the named nodes.
func joining(names ...string) func(*Config) {
	return func(cfg *Config) {
		for _, name := range names {
			withJoin(name + ":1")(cfg)
		}
	}
}

// status returns the cluster status as reported by the named node.
func (c *cluster) status(name string) *status.Status {
	c.t.Helper()
	s, ok := c.node(name).Status(context.Background(), func(string) bool { return true }).(*status.Status)
	if !ok {
		c.t.Fatalf("the status of %s is none", name)
	}
	return s
}

// recoveryPlan returns the node's preview of the data that a recovery would keep, as the HTTP API reports it.
func (c *cluster) recoveryPlan(name string) (plan status.Recovery) {
	c.t.Helper()
	found, err := c.node(name).Recovery()
	if err != nil {
		c.t.Fatalf("what %s would keep: %v", name, err)
	}

	encoded, err := json.Marshal(found)
	harness.Must(c.t, err)
	harness.Must(c.t, json.Unmarshal(encoded, &plan))
	return plan
}

// scrubbedAt returns when a node last finished reading all its files; nil if it never has.
func (c *cluster) scrubbedAt(name string) *time.Time {
	if h := c.node(name).Membership().Host(); h != nil {
		return h.Status().ScrubbedAt
	}
	return nil
}

// remove makes a node propose a peer's removal, and retries until the peer is gone from that node's map.
func (c *cluster) remove(by string, peer partition.NodeID) {
	c.t.Helper()
	c.eventually(time.Minute, "rid of the peer", func() error {
		ctx, cancel := timeout(time.Second)
		defer cancel()
		c.nodes[by].Membership().Raft.Propose(ctx, &fsm.RemovePeer{ID: peer})
		if _, there := c.nodes[by].Ring().Peer(peer); there {
			return errors.New("it is still a peer")
		}
		return nil
	})
}

// keyOfEach returns one key for every partition.
func (c *cluster) keyOfEach() []string {
	keys := make([]string, c.partitions)
	for i, missing := 0, c.partitions; missing > 0; i++ {
		key := fmt.Sprint("key-", i)
		if p := partition.Of([]byte(key), c.partitions); keys[p] == "" {
			keys[p] = key
			missing--
		}
	}
	return keys
}

// asOneOf returns an option that configures the named nodes as join targets, and as founders (the nodes that create a
// new cluster together).
func asOneOf(names ...string) func(*Config) {
	return func(cfg *Config) {
		cfg.Founders = node.Founders{Count: len(names), Names: names}
		joining(names...)(cfg)
	}
}
