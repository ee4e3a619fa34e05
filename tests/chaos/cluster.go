package chaos

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"pipelinedht/tests/harness"
)

// replicas is how many copies each partition has. It is the default.
const replicas = 3

// A cluster may take so long on a busy machine. If it takes longer, the run has failed.
const (
	changeTimeout = 120 * time.Second // a join or leave
	readyTimeout  = 60 * time.Second
	settleTimeout = 120 * time.Second
)

// retryInterval is the pause after a join or leave that did not work. For example, the other nodes may not know
// yet that the former node of that name is dead.
const retryInterval = 250 * time.Millisecond

// cluster has the nodes of a run, which are real processes. Only the goroutine of the run causes faults.
// Clients use the members from any goroutine.
type cluster struct {
	shape
	t        harness.T
	dir      string    // of logs and data
	members  []*member // in the cluster, dead or alive
	launched []*member // all nodes that there ever were

	net    *network // between the nodes; nil: it cannot fail
	onJoin func(*member)
}

// startCluster starts the nodes and joins them. joined is called for each member, now and later.
func startCluster(t harness.T, s shape, dir string, onJoin func(*member)) *cluster {
	t.Helper()
	c := &cluster{shape: s, t: t, dir: dir, onJoin: onJoin}
	if s.proxied {
		c.net = newNetwork()
		t.Cleanup(c.net.close)
	}
	if s.startTogether {
		c.bootstrap()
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

// bootstrap starts all nodes at once, like a supervisor. Each gets the addresses of all.
func (c *cluster) bootstrap() {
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
		harness.Must(c.t, m.WaitReady(readyTimeout))
		m.healthy.Store(true)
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
	harness.Must(c.t, m.WaitReady(readyTimeout))
	m.healthy.Store(true)
	return m
}

// newNode returns another node, which does not run yet.
func (c *cluster) newNode() *member {
	c.t.Helper()
	m := &member{weight: 1}
	if c.weighted {
		m.weight += len(c.launched) % maxWeight
	}
	if c.zoned {
		m.zone = string(rune('a' + len(c.launched)%zones))
	}
	c.launched = append(c.launched, m)
	spec := harness.Spec{
		Name: fmt.Sprintf("peer%d", len(c.launched)), Dir: c.dir, Durable: c.durable, Program: c.program, Env: c.env,
		Args: c.args(m, c.zonesConfigured),
	}
	if c.net != nil {
		spec.Advertise = fmt.Sprintf("127.0.0.1:%d", harness.FreePort(c.t))
		m.proxy = c.net.newProxy(spec.Name, spec.Advertise)
	}
	m.Node = harness.NewNode(c.t, spec)
	m.sharedClient = m.newClient()
	return m
}

// args returns the flags with which a node is started each time. told: they have its zone.
func (c *cluster) args(m *member, withZone bool) []string {
	args := []string{"--partitions", strconv.Itoa(c.partitions)}
	if withZone {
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
	m.setAllowed(true)
	if c.onJoin != nil {
		c.onJoin(m)
	}
}

// join makes a standalone node a member. It repeats the request until it works, because a fault or another
// change can interrupt a join.
func (c *cluster) join(m *member) error {
	err := c.requestJoin(m)
	if err == nil {
		c.admit(m)
	}
	return err
}

func (c *cluster) requestJoin(m *member) error {
	err := harness.PollEvery(retryInterval, changeTimeout, func() error {
		return m.Join(contacts(c.healthy(m)...)...)
	})
	if err != nil {
		return fmt.Errorf("%s joins: %w", m.Name, err)
	}
	return nil
}

// withdraw keeps clients away from a member that is about to leave, because its later answers say nothing
// about the cluster. It returns when all clients that wait for the member have their answers.
func (c *cluster) withdraw(m *member) {
	m.setAllowed(false)
	c.members = slices.DeleteFunc(c.members, func(other *member) bool { return other == m })
}

// leave makes a withdrawn member leave. It repeats the request until the node is standalone.
func (c *cluster) leave(m *member) error {
	if err := harness.PollEvery(retryInterval, changeTimeout, m.Leave); err != nil {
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
	var standalone []*member // until they are asked to join
	if rng.IntN(2) == 0 {    // a node with its data does not need them, and they must not disturb it
		flags = joinFlags(contacts(c.healthy()...)...)
	} else {
		standalone = slices.DeleteFunc(slices.Clone(nodes), (*member).hasData)
	}
	for _, m := range standalone {
		m.setAllowed(false) // what it answers before it has joined is not of this cluster
	}
	for _, i := range rng.Perm(len(nodes)) {
		if err := nodes[i].launch(nodes[i].Port, flags...); err != nil {
			return err
		}
	}
	for _, m := range nodes {
		if err := m.WaitReady(readyTimeout); err != nil {
			return err
		}
		if slices.Contains(standalone, m) {
			if err := c.requestJoin(m); err != nil {
				return err
			}
			m.setAllowed(slices.Contains(c.members, m))
		}
		m.endFault()
	}
	return nil
}

// restartOnNewPorts starts all members again on other ports. All of them have ended. They find each other only by
// --join.
func (c *cluster) restartOnNewPorts() error {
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
		if err := m.WaitReady(readyTimeout); err != nil {
			return err
		}
	}
	return nil
}

// stopped returns the members that do not run.
func (c *cluster) stopped() []*member {
	return slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return m.Running() })
}

// healthy returns the members that have no fault now, except some.
func (c *cluster) healthy(except ...*member) []*member {
	return slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return !m.healthy.Load() || slices.Contains(except, m) })
}

// leader returns the member that leads Raft. It asks the members without a fault.
func (c *cluster) leader() (*member, error) {
	for _, m := range c.healthy() {
		if status, err := m.Raft(); err == nil && status.State == "leader" {
			return m, nil
		}
	}
	return nil, errors.New("no member without a fault leads Raft")
}

// awaitSettled waits until every member shows the same settled map. The map must have exactly the members,
// all active, and the right number of them must vote in Raft.
func (c *cluster) awaitSettled() error {
	if err := harness.PollEvery(200*time.Millisecond, settleTimeout, c.checkSettled); err != nil {
		return fmt.Errorf("the cluster does not settle: %w", err)
	}
	return nil
}

func (c *cluster) checkSettled() error {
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
	if c.zonesConfigured && canLoseZone(c) {
		return c.checkZoneSpread(ring, raft.Voters)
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
