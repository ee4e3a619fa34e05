//go:build e2e

package runbook_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

const (
	founders   = 3
	partitions = 16
)

// deployment is a set of nodes that share a cluster label, a secret and tokens.
type deployment struct {
	t          *testing.T
	label      string
	replicas   int
	secretFile string
	tokens     *harness.TokenFile
	nodes      []*node
}

type node struct {
	*unit
	name, address, dataDir string
}

// addNode configures the next node, and does not start it.
func (d *deployment) addNode() *node {
	n := &node{
		name:    fmt.Sprint("peer", len(d.nodes)+1),
		dataDir: filepath.Join(harness.Dir(d.t, d.label), "data"),
	}
	n.unit = newUnit(d.t, n.name, map[string]string{
		"DHT_NAME": n.name, "DHT_HOST": "127.0.0.1", "DHT_DATA_DIR": n.dataDir,
		"DHT_CLUSTER_LABEL": d.label, "DHT_SECRET_FILE": d.secretFile, "DHT_TOKENS": d.tokens.Path,
		"DHT_PARTITIONS": strconv.Itoa(partitions), "DHT_REPLICAS": strconv.Itoa(d.replicas),
	}, "serve")
	n.takeNewAddress()
	d.nodes = append(d.nodes, n)
	return n
}

// takeNewAddress assigns the node a new port, which it uses from its next start.
func (n *node) takeNewAddress() {
	port := strconv.Itoa(harness.FreePort(n.t))
	n.env["DHT_PORT"] = port
	n.address = "127.0.0.1:" + port
}

// startNodes starts all stopped nodes, with the addresses of the first three nodes in DHT_JOIN.
func (d *deployment) startNodes() {
	contacts := d.addresses()[:min(founders, len(d.nodes))]
	for _, n := range d.nodes {
		if !n.isActive() {
			n.env["DHT_JOIN"] = strings.Join(contacts, ",")
			n.start()
		}
	}
}

func (d *deployment) addresses() (all []string) {
	for _, n := range d.nodes {
		all = append(all, n.address)
	}
	return all
}

// try runs a dht command as the operator, with the admin token and all node addresses. The command may fail.
func (d *deployment) try(args ...string) harness.Result {
	d.t.Helper()
	settings := []string{d.tokens.ByName["admin"], strings.Join(d.addresses(), ",")}
	return harness.Shell(d.t, `export DHT_TOKEN="$1" DHT_ADDR="$2"; shift 2; exec "$0" "$@"`, append(settings, args...)...)
}

// run runs a dht command as the operator and returns its stdout. It fails the test if the command fails.
func (d *deployment) run(args ...string) string {
	d.t.Helper()
	r := d.try(args...)
	harness.ExpectExit(d.t, r, harness.ExitOK)
	return r.Stdout
}

// begin starts a dht command in the background, as the operator. The channel receives its result.
func (d *deployment) begin(args ...string) <-chan harness.Result {
	result := make(chan harness.Result, 1)
	go func() {
		defer close(result)
		result <- d.try(args...)
	}()
	d.t.Cleanup(func() {
		if r, isUnread := <-result; isUnread { // an unread result may explain a test failure
			d.t.Logf("dht %q: %+v", args, r)
		}
	})
	return result
}

// awaitOutput repeats a command until it prints text.
func (d *deployment) awaitOutput(text string, args ...string) {
	d.t.Helper()
	must(d.t, harness.PollEvery(200*time.Millisecond, waitTimeout, func() error {
		r := d.try(args...)
		words := strings.Fields(r.Stdout + r.Stderr) // lines may be wrapped
		if !strings.Contains(strings.Join(words, " "), text) {
			return fmt.Errorf("dht %q: got %+v, want %q", args, r, text)
		}
		return nil
	}))
}

// awaitSettled waits until all nodes are ready, the cluster has no other members, every replica is in place, and Raft
// has the expected number of voters.
func (d *deployment) awaitSettled() {
	d.t.Helper()
	for _, n := range d.nodes {
		must(d.t, harness.PollEvery(50*time.Millisecond, waitTimeout, func() error { return d.checkSettled(n) }))
	}
}

func (d *deployment) awaitLeader(n *node) {
	d.t.Helper()
	c := d.adminClient(n)
	defer c.Close()

	must(d.t, harness.PollEvery(50*time.Millisecond, waitTimeout, func() error {
		raft, err := c.Raft()
		if err == nil && raft.Leader == "" {
			return fmt.Errorf("%s knows no Raft leader", n.name)
		}
		return err
	}))
}

// adminClient returns a client of one node. The caller closes it.
func (d *deployment) adminClient(n *node) *harness.Client {
	c := harness.NewClient(n.address)
	c.Token = d.tokens.ByName["admin"]
	return c
}

// ringAt returns the partition map of a node that is up.
func (d *deployment) ringAt(n *node) *harness.Ring {
	d.t.Helper()
	c := d.adminClient(n)
	defer c.Close()
	ring, err := c.Ring()
	must(d.t, err)
	return ring
}

func (d *deployment) checkSettled(n *node) error {
	c := d.adminClient(n)
	defer c.Close()

	if _, err := c.Do("GET", "/readyz", nil); err != nil {
		return err
	}
	ring, err := c.Ring()
	if err != nil {
		return err
	}
	raft, err := c.Raft()
	if err != nil {
		return err
	}

	voters := len(d.nodes) - 1 + len(d.nodes)%2 // rounded down to an odd number
	if len(ring.Peers) != len(d.nodes) || len(raft.Voters) < voters {
		return fmt.Errorf("%s has the members %v, and %d voters", n.name, ring.Names(), len(raft.Voters))
	}
	return ring.Unsettled()
}

// roll performs a rolling restart, and calls change for each node while it is stopped.
func (d *deployment) roll(nodes []*node, change func(*node)) {
	d.t.Helper()
	for _, n := range nodes {
		n.stop()
		change(n)
		n.start()
		d.run("ready", "--wait", "--addr", n.address)
	}
}

// destroy kills the nodes and deletes their data directories.
func destroy(nodes ...*node) {
	for _, n := range nodes {
		n.powerOff()
	}
	for _, n := range nodes {
		must(n.t, os.RemoveAll(n.dataDir))
	}
}

// copyDisk replaces one data directory with a copy of another.
func copyDisk(t *testing.T, from, to string) {
	must(t, os.RemoveAll(to))
	must(t, os.CopyFS(to, os.DirFS(from)))
}
