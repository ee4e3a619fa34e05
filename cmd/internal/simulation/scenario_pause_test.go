package simulation

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// The simulation cannot stop a node's goroutines. So a paused node is one that is cut off, and whose clocks stand still.
// What waits for it meanwhile is delivered when the pause ends.

// pauseLength outlasts every receipt.
const pauseLength = 10 * time.Minute

// pauseKind says which of a machine's clocks make up for a pause when it ends.
type pauseKind struct{ monotonic, wall bool }

var pauseKinds = map[string]pauseKind{
	"a stopped process or a suspend":           {monotonic: true, wall: true},
	"a virtual machine whose clock is set":     {wall: true},
	"a virtual machine whose clock is not set": {},
}

// pausableClocks are the clocks of one machine.
type pausableClocks struct {
	mu                    sync.Mutex
	pausedAt              time.Time // zero while they run
	monotonicLag, wallLag time.Duration
}

func (p *pausableClocks) install(cfg *Config) {
	boot := time.Now().Add(-time.Hour)
	cfg.MonotonicClock = func() time.Duration { return p.read(&p.monotonicLag).Sub(boot) }
	cfg.RawWallClock = func() time.Time { return p.read(&p.wallLag) }
}

func (p *pausableClocks) read(lag *time.Duration) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.pausedAt.IsZero() {
		return time.Now().Add(-*lag)
	}
	return p.pausedAt.Add(-*lag)
}

func (p *pausableClocks) pause() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pausedAt = time.Now()
}

func (p *pausableClocks) resume(kind pauseKind) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !kind.monotonic {
		p.monotonicLag += time.Since(p.pausedAt)
	}
	if !kind.wall {
		p.wallLag += time.Since(p.pausedAt)
	}
	p.pausedAt = time.Time{}
}

// keyedAdd adds 1 to a counter, whose key is its idempotency key too. It can be sent in parts.
type keyedAdd struct {
	counter string
	unsent  string
	conn    net.Conn
}

// newKeyedAdd returns an add with further header lines.
func newKeyedAdd(counter, headers string) *keyedAdd {
	body := addLine(counter, 1)
	text := fmt.Sprintf("POST /db?atomic HTTP/1.1\r\nHost: node\r\nContent-Type: application/x-ndjson\r\nIdempotency-Key: %s\r\n"+
		"%sContent-Length: %d\r\n\r\n%s", counter, headers, len(body), body)
	return &keyedAdd{counter: counter, unsent: text}
}

func (a *keyedAdd) connect(c *cluster, name string) (err error) {
	a.conn, err = c.net.listen(clientPrefix+a.counter).dial(c.ctx, name+":1")
	return err
}

// sendAllBut sends the request up to its last bytes. An error shows in the status.
func (a *keyedAdd) sendAllBut(last int) {
	end := max(len(a.unsent)-last, 0)
	io.WriteString(a.conn, a.unsent[:end])
	a.unsent = a.unsent[end:]
}

// status returns that of the response, or 0 if there is none, and closes the connection.
func (a *keyedAdd) status() int {
	defer a.conn.Close()
	resp, err := http.ReadResponse(bufio.NewReader(a.conn), nil)
	if err != nil {
		return 0
	}
	defer resp.Body.Close()
	return resp.StatusCode
}

// sendTo sends a copy of the request on a new connection, and returns the status.
func (a keyedAdd) sendTo(c *cluster, name string) int {
	if a.connect(c, name) != nil {
		return 0
	}
	a.sendAllBut(0)
	return a.status()
}

// appliedTwiceAfterPause has adds wait at a paused node in every way, while their retries succeed at another. It returns
// the ways in which an add took effect again.
func appliedTwiceAfterPause(t *testing.T, kind pauseKind) (ways []string) {
	const all = 1 << 10
	runSim(t, func(c *cluster) {
		var clocks pausableClocks
		c.startAll("a", "b")
		paused := c.start("c", clocks.install)
		c.joinFirst([]string{"a", "b", "c"})
		c.awaitVoters([]string{"a", "b", "c"})

		unreadBytes := map[*keyedAdd]int{}
		var backlog []*keyedAdd
		for server, headers := range map[string]string{"fast-path": "", "net-http": "Connection: close\r\n"} {
			for way, bytes := range map[string]int{"socket": all, "half-head": 80, "half-body": 5, "gate": 0} {
				unreadBytes[newKeyedAdd(server+"/"+way, headers)] = bytes
			}
			add := newKeyedAdd(server+"/backlog", headers)
			backlog, unreadBytes[add] = append(backlog, add), all
		}

		heal := c.cutOff("c", "a", "b")
		clocks.pause()
		time.Sleep(10 * time.Second)
		for add := range unreadBytes {
			if status := add.sendTo(c, "a"); status != http.StatusOK {
				t.Fatalf("%s: the retry got status %d", add.counter, status)
			}
		}
		time.Sleep(pauseLength)

		// By the node's own clocks it is still the moment before the pause.
		openGate := paused.HoldGate(c.ctx)
		for add, bytes := range unreadBytes {
			if strings.HasSuffix(add.counter, "backlog") {
				continue
			}
			if err := add.connect(c, "c"); err != nil {
				t.Fatal(err)
			}
			add.sendAllBut(bytes)
		}
		time.Sleep(time.Millisecond)

		clocks.resume(kind)
		heal()
		for _, add := range backlog {
			if err := add.connect(c, "c"); err != nil {
				t.Fatal(err)
			}
		}

		time.Sleep(5 * time.Second) // the node has its peers back, and TCP retransmits
		sweepReceipts(t, paused)
		openGate()
		for add := range unreadBytes {
			add.sendAllBut(0)
		}

		for add := range unreadBytes {
			status := add.status()
			if c.send("a", "GET", "/db/"+add.counter, "").Body != "1" {
				ways = append(ways, add.counter)
			} else if status != http.StatusServiceUnavailable {
				t.Errorf("%s: got status %d, want 503", add.counter, status)
			}
		}

		c.eventually(10*time.Second, "executing new requests", func() error {
			if status := newKeyedAdd("new", "").sendTo(c, "c"); status != http.StatusOK {
				return fmt.Errorf("status %d", status)
			}
			return nil
		})
	})
	return ways
}

// sweepReceipts deletes the expired receipts that a node has received in its catch-up, as its next sweep would. Otherwise
// it would still recognize a late request in each partition of which it happens to be the primary again.
func sweepReceipts(t *testing.T, n *Node) {
	t.Helper()
	replicas, err := n.Store().Replicas(n.Membership().Record.Generation)
	harness.Must(t, err)
	for _, r := range replicas {
		var receipts [][]byte
		harness.Must(t, n.Store().Hidden(r.Slot, []byte(txn.ReceiptPrefix), nil, func(key []byte, _ partition.Record) bool {
			receipts = append(receipts, slices.Clone(key))
			return true
		}))
		harness.Must(t, n.Store().DeleteHidden(r.Slot, receipts))
	}
}

func TestPausedNodeExecutesNoKeyedRequestThatHasWaited(t *testing.T) {
	t.Parallel()
	for name, kind := range pauseKinds {
		if !soak.Enabled && kind != (pauseKind{}) {
			continue // the gate takes the hardest kind, which only the TTL clock shows
		}
		t.Run(name, func(t *testing.T) {
			if ways := appliedTwiceAfterPause(t, kind); len(ways) > 0 {
				t.Errorf("applied twice: %v", ways)
			}
		})
	}
}

// The TTL clocks of two clusters differ as their machines' wall clocks do.
func TestJoinIsNoPause(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.setClock("a", time.Hour)
		c.startAll("a", "b")
		time.Sleep(time.Second)
		c.join("b", "a")
		if status := newKeyedAdd("counter", "").sendTo(c, "b"); status != http.StatusOK {
			t.Errorf("got status %d, want 200", status)
		}
	})
}

// pauseWithAddInBacklog pauses a member like a virtual machine whose clock is set afterwards. An add to a counter waits
// in its listen backlog, and is retried at another member. failedOver is called when the others do without the victim.
func (c *cluster) pauseWithAddInBacklog(victim, other, counter string, failedOver func()) {
	c.t.Helper()
	add, id := newKeyedAdd(counter, ""), c.node(victim).Membership().Record.Node
	defer c.holdClockBack(victim)()
	heal := c.net.partition(victim+":1", "")
	c.eventually(time.Minute, "failed over", func() error {
		if slices.ContainsFunc(c.node(other).Ring().Table, func(row partition.Row) bool { return slices.Contains(row.InSync, id) }) {
			return fmt.Errorf("%s is still in sync", victim)
		}
		if status := add.sendTo(c, other); status != http.StatusOK {
			return fmt.Errorf("the retry got status %d", status)
		}
		return nil
	})
	failedOver()
	c.stopWallClock(victim, pauseLength)
	heal()
	if err := add.connect(c, victim); err != nil {
		c.t.Fatal(err)
	}
	time.Sleep(5 * time.Second) // without its peers the node would refuse the add anyway
	add.sendAllBut(0)
	if add.status() == http.StatusOK { // the receipt is gone, so this is a second effect
		c.t.Errorf("%s has applied the add to %s again after its pause", victim, counter)
	}
}

// stopWallClock keeps a machine's wall clock still for some time, and then sets it.
func (c *cluster) stopWallClock(name string, length time.Duration) {
	c.mu.Lock()
	offset := c.clockOffsets[name]
	c.mu.Unlock()
	defer c.setClock(name, offset)
	for start := time.Now(); time.Since(start) < length; {
		time.Sleep(300 * time.Millisecond)
		c.setClock(name, offset-time.Since(start))
	}
}
