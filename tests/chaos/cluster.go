package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/tests/harness"
)

// replicas is how many copies each partition has. It is the default.
const replicas = 3

// A cluster may take so long on a busy machine. If it takes longer, the run has failed.
const (
	changeWithin = 120 * time.Second // a join or leave
	readyWithin  = 60 * time.Second
	settleWithin = 120 * time.Second
)

// askAgain is the pause after a join or leave that did not work. For example, the other nodes may not know
// yet that the former node of that name is dead.
const askAgain = 250 * time.Millisecond

// shape describes the cluster of a run.
type shape struct {
	nodes      int
	durable    bool // with data directories
	zoned      bool // the nodes are in three zones
	told       bool // each node is started with its zone; in a zoned cluster without this, a fault changes it
	unequal    bool // the nodes have different weights
	partitions int
	size       size
	last       *fault   // a fault with which the run ends, if it can happen; nil: none
	proxied    bool     // the network between the nodes can fail
	together   bool     // all nodes start at once, each with --join of all; else one after the other joins by request
	program    string   // a binary from harness.Build; "": the one under test
	env        []string // of every node
	switches   string   // a binary with the build tag failpoints, whose clock and disk can be bad; "": there is none
	// careless: the load balancer sends clients also to nodes that are not ready. The proxy that clients ask
	// takes each answer for complete. Zones fail though the nodes do not know them.
	careless bool
	// givesUp: a fault does not wait for a partition of which a node says that only dead nodes have it.
	givesUp bool
}

// cluster has the nodes of a run, which are real processes. Only the goroutine of the run causes faults.
// Clients use the members from any goroutine.
type cluster struct {
	shape
	t        harness.T
	dir      string    // of logs and data
	members  []*member // in the cluster, dead or alive
	launched []*member // all nodes that there ever were

	net    *proxies // between the nodes; nil: it cannot fail
	joined func(*member)
}

// startCluster starts the nodes and joins them. joined is called for each member, now and later.
func startCluster(t harness.T, s shape, dir string, joined func(*member)) *cluster {
	t.Helper()
	c := &cluster{shape: s, t: t, dir: dir, joined: joined}
	if s.proxied {
		c.net = newProxies()
		t.Cleanup(c.net.close)
	}
	if s.together {
		c.startTogether()
		return c
	}
	for range s.nodes {
		m := c.startNode()
		if len(c.members) > 0 {
			harness.Must(t, m.Join(c.members[0].Contact()))
		}
		c.admit(m)
	}
	return c
}

// startTogether starts all nodes at once, like a supervisor. Each gets the addresses of all.
func (c *cluster) startTogether() {
	c.t.Helper()
	nodes, ports := make([]*member, c.nodes), make([]int, c.nodes)
	var contacts []string
	for i := range nodes {
		nodes[i], ports[i] = c.newNode(), harness.FreePort(c.t)
		contacts = append(contacts, joinFlags(nodes[i].ContactAt(ports[i]))...)
	}
	for i, m := range nodes {
		harness.Must(c.t, m.launch(ports[i], contacts...))
	}
	for _, m := range nodes {
		harness.Must(c.t, m.WaitReady(readyWithin))
		m.well.Store(true)
		c.admit(m)
	}
}

// joinFlags returns the flags with which a node is started to join one of these.
func joinFlags(contacts ...string) []string {
	var flags []string
	for _, contact := range contacts {
		flags = append(flags, "--join", contact)
	}
	return flags
}

// startNode starts another node, which is standalone.
func (c *cluster) startNode() *member {
	c.t.Helper()
	m := c.newNode()
	harness.Must(c.t, m.launch(harness.FreePort(c.t)))
	harness.Must(c.t, m.WaitReady(readyWithin))
	m.well.Store(true)
	return m
}

// newNode returns another node, which does not run yet.
func (c *cluster) newNode() *member {
	c.t.Helper()
	m := &member{weight: 1}
	if c.unequal {
		m.weight += len(c.launched) % heaviest
	}
	if c.zoned {
		m.zone = string(rune('a' + len(c.launched)%zones))
	}
	c.launched = append(c.launched, m)
	spec := harness.Spec{
		Name: fmt.Sprintf("peer%d", len(c.launched)), Dir: c.dir, Durable: c.durable, Program: c.program, Env: c.env,
		Args: c.args(m, c.told),
	}
	if c.net != nil {
		spec.Advertise = fmt.Sprintf("127.0.0.1:%d", harness.FreePort(c.t))
		m.proxy = c.net.open(spec.Name, spec.Advertise)
	}
	m.Node = harness.NewNode(c.t, spec)
	m.anybody = m.newClient()
	return m
}

// args returns the flags with which a node is started each time. told: they have its zone.
func (c *cluster) args(m *member, told bool) []string {
	args := []string{"--partitions", strconv.Itoa(c.partitions)}
	if told {
		args = append(args, "--zone", m.zone)
	}
	if m.weight != 1 {
		args = append(args, "--weight", strconv.Itoa(m.weight))
	}
	if isFull(c) {
		args = append(args, "--replace-after", replaceAfter.String(), "--max-value", "1MiB")
	}
	return args
}

// admit makes a node that has joined a member that clients may ask.
func (c *cluster) admit(m *member) {
	c.members = append(c.members, m)
	m.allow(true)
	if c.joined != nil {
		c.joined(m)
	}
}

// join makes a standalone node a member. It repeats the request until it works, because a fault or another
// change can interrupt a join.
func (c *cluster) join(m *member) error {
	err := c.askToJoin(m)
	if err == nil {
		c.admit(m)
	}
	return err
}

func (c *cluster) askToJoin(m *member) error {
	err := harness.PollEvery(askAgain, changeWithin, func() error {
		return m.Join(contacts(c.well(m)...)...)
	})
	if err != nil {
		return fmt.Errorf("%s joins: %w", m.Name, err)
	}
	return nil
}

// withdraw keeps clients away from a member that is about to leave, because its later answers say nothing
// about the cluster. It returns when all clients that wait for the member have their answers.
func (c *cluster) withdraw(m *member) {
	m.allow(false)
	c.members = slices.DeleteFunc(c.members, func(other *member) bool { return other == m })
}

// leave makes a withdrawn member leave. It repeats the request until the node is standalone.
func (c *cluster) leave(m *member) error {
	if err := harness.PollEvery(askAgain, changeWithin, m.Leave); err != nil {
		return fmt.Errorf("%s leaves: %w", m.Name, err)
	}
	return nil
}

// kill ends nodes like kill -9.
func (c *cluster) kill(nodes ...*member) {
	for _, m := range nodes {
		m.beginFault()
		m.Kill()
		m.disconnect()
	}
}

// stop ends a node with SIGTERM, and returns when it has ended.
func (c *cluster) stop(m *member) error {
	m.beginFault()
	defer m.disconnect()
	return m.Stop()
}

// restart starts nodes again that have ended, in random order. It returns when each is a member and ready. A
// node without its data comes back empty. Then it joins under its old name and replaces the dead node, by
// --join or by request.
func (c *cluster) restart(rng *rand.Rand, nodes ...*member) error {
	var flags []string
	var alone []*member   // until they are asked to join
	if rng.IntN(2) == 0 { // a node with its data does not need them, and they must not disturb it
		flags = joinFlags(contacts(c.well()...)...)
	} else {
		alone = slices.DeleteFunc(slices.Clone(nodes), (*member).hasData)
	}
	for _, m := range alone {
		m.allow(false) // what it answers before it has joined is not of this cluster
	}
	for _, i := range rng.Perm(len(nodes)) {
		if err := nodes[i].launch(nodes[i].Port, flags...); err != nil {
			return err
		}
	}
	for _, m := range nodes {
		if err := m.WaitReady(readyWithin); err != nil {
			return err
		}
		if slices.Contains(alone, m) {
			if err := c.askToJoin(m); err != nil {
				return err
			}
			m.allow(slices.Contains(c.members, m))
		}
		m.endFault()
	}
	return nil
}

// moveAll starts all members again on other ports. All of them have ended. They find each other only by
// --join.
func (c *cluster) moveAll() error {
	ports := make([]int, len(c.members))
	var flags []string
	for i, m := range c.members {
		ports[i] = harness.FreePort(c.t)
		flags = append(flags, joinFlags(m.ContactAt(ports[i]))...)
	}
	for i, m := range c.members {
		if err := m.launch(ports[i], flags...); err != nil {
			return err
		}
	}
	for _, m := range c.members {
		if err := m.WaitReady(readyWithin); err != nil {
			return err
		}
	}
	return nil
}

// down returns the members that do not run.
func (c *cluster) down() []*member {
	return slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return m.Running() })
}

// contacts returns the entries of members in a join list.
func contacts(members ...*member) []string {
	var contacts []string
	for _, m := range members {
		contacts = append(contacts, m.Contact())
	}
	return contacts
}

// well returns the members that have no fault now, except some.
func (c *cluster) well(but ...*member) []*member {
	return slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return !m.well.Load() || slices.Contains(but, m) })
}

// names returns the names of members.
func names(members ...*member) []string {
	names := make([]string, len(members))
	for i, m := range members {
		names[i] = m.Name
	}
	return names
}

// leader returns the member that leads Raft. It asks the members without a fault.
func (c *cluster) leader() (*member, error) {
	for _, m := range c.well() {
		if status, err := m.Raft(); err == nil && status.State == "leader" {
			return m, nil
		}
	}
	return nil, errors.New("no member without a fault leads Raft")
}

// awaitSettled waits until every member shows the same settled map. The map must have exactly the members,
// all active, and the right number of them must vote in Raft.
func (c *cluster) awaitSettled() error {
	if err := harness.PollEvery(200*time.Millisecond, settleWithin, c.settled); err != nil {
		return fmt.Errorf("the cluster does not settle: %w", err)
	}
	return nil
}

func (c *cluster) settled() error {
	nodes := make([]*harness.Node, len(c.members))
	for i, m := range c.members {
		nodes[i] = m.Node
	}
	ring, err := harness.Settled(nodes)
	if err != nil {
		return err
	}
	for _, p := range ring.Peers {
		if p.State != "active" {
			return fmt.Errorf("ring version %d: %s is %s", ring.Version, p.Name, p.State)
		}
	}
	raft, err := nodes[0].Raft()
	if err != nil {
		return err
	}
	want := min(len(nodes), 5) // 5 nodes vote at most, and an odd number of them
	if want == 4 {
		want = 3
	}
	if len(raft.Voters) != want {
		return fmt.Errorf("%d nodes vote in Raft, want %d", len(raft.Voters), want)
	}
	if c.told && canLoseZone(c) {
		return c.spread(ring, raft.Voters)
	}
	return nil
}

// dump writes the status of all running nodes to files in the cluster's directory, and ends the nodes.
func (c *cluster) dump() error {
	var errs []error
	for _, m := range c.launched {
		errs = append(errs, m.Dump(c.dir))
	}
	return errors.Join(errs...)
}

// member is one node, over all its starts.
type member struct {
	*harness.Node
	at      atomic.Pointer[string] // host:port where the process listens since its last start
	anybody *harness.Client        // for clients that ask any node
	proxy   *proxy                 // in front of the node; nil: none
	zone    string                 // where the node is, whether it knows it or not; "": the cluster has no zones
	weight  int

	well   atomic.Bool  // it has no fault now
	faults atomic.Int64 // that it has had

	using  sync.RWMutex    // held for reading while a client waits for an answer
	stay   context.Context // clients may ask until it ends; guarded by using
	hangUp func()          // ends stay
}

// newClient returns a client of the node, with its own connections. After each restart it finds the node at
// its new port.
func (m *member) newClient() *harness.Client {
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, *m.at.Load()) // not through the proxy
	}
	return harness.NewClientVia(dial, m.Name)
}

// launch starts the node's process, and waits for nothing.
func (m *member) launch(port int, flags ...string) error {
	m.Launch(port, flags...)
	address := m.Address()
	m.at.Store(&address)
	if m.proxy == nil {
		return nil
	}
	return m.proxy.serve(address) // others can reach it
}

// beginFault notes that the node is about to have a fault. Then requests through it may fail.
func (m *member) beginFault() {
	m.faults.Add(1)
	m.well.Store(false)
}

// endFault notes that the node is well again.
func (m *member) endFault() { m.well.Store(true) }

// watch returns a function that reports whether the node has had no fault since watch was called.
func (m *member) watch() (unharmed func() bool) {
	before, well := m.faults.Load(), m.well.Load()
	return func() bool { return well && m.well.Load() && m.faults.Load() == before }
}

// allow says whether clients may ask the node. It returns when all clients that wait for the node have their
// answers, or have given up.
func (m *member) allow(allowed bool) {
	if m.hangUp != nil {
		m.hangUp()
	}
	m.using.Lock()
	defer m.using.Unlock()
	m.stay, m.hangUp = context.WithCancel(context.Background())
	if !allowed {
		m.hangUp()
	}
}

// tryUse reports whether a client may ask the node. The client then calls done when it has its answer.
func (m *member) tryUse() (done func(), ok bool) {
	if !m.using.TryRLock() {
		return nil, false
	}
	if m.stay == nil || m.stay.Err() != nil {
		m.using.RUnlock()
		return nil, false
	}
	return m.using.RUnlock, true
}

// use is tryUse that waits until the node may be asked. False: ctx has ended.
func (m *member) use(ctx context.Context) (done func(), ok bool) {
	for ctx.Err() == nil {
		if done, ok := m.tryUse(); ok {
			return done, true
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
		}
	}
	return nil, false
}

// hasData reports whether the node's next start finds what it has stored.
func (m *member) hasData() bool {
	_, err := os.Stat(m.DataDir)
	return err == nil
}

// putDataBack replaces the node's data directory by the copy that was made of it.
func (m *member) putDataBack() error {
	return errors.Join(os.RemoveAll(m.DataDir), os.Rename(m.DataDir+".copy", m.DataDir))
}

// disconnect makes the proxy refuse connections of other nodes, as the system does if there is no proxy.
func (m *member) disconnect() {
	if m.proxy != nil {
		m.proxy.refuse()
	}
}
