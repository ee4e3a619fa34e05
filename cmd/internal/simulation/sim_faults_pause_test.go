package simulation

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition"
)

// The simulation cannot suspend a node's goroutines, so it pauses a node by isolating it and stopping its clocks.
// Requests queued for the node are delivered when the pause ends.

// pauseLength exceeds the lifetime of a receipt, the record that deduplicates retries.
const pauseLength = 10 * time.Minute

// pauseKind says which of a machine's clocks jump forward to the correct time after a pause.
type pauseKind struct{ monotonic, wall bool }

var pauseKinds = map[string]pauseKind{
	"a stopped process or a suspend":           {monotonic: true, wall: true},
	"a virtual machine whose clock is set":     {wall: true},
	"a virtual machine whose clock is not set": {},
}

// pausableClocks simulates a machine's monotonic and wall clocks, which stop during a pause and may lag afterwards.
type pausableClocks struct {
	mu                    sync.Mutex
	pausedAt              time.Time // zero unless paused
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

// keyedAdd is an HTTP request that increments a counter and can be sent in parts. The counter's key is also the
// idempotency key.
type keyedAdd struct {
	counter string
	unsent  string
	conn    net.Conn
}

// newKeyedAdd returns a keyedAdd with the given extra header lines.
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

// sendAllBut sends the request except for the given number of trailing bytes. Errors surface in the status method.
func (a *keyedAdd) sendAllBut(last int) {
	end := max(len(a.unsent)-last, 0)
	io.WriteString(a.conn, a.unsent[:end])
	a.unsent = a.unsent[end:]
}

// status returns the response's status code, or 0 if there is no response, and closes the connection.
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

// pauseWithAddInBacklog pauses victim like a virtual machine whose clock is corrected on resume. It simulates an add
// that waits in the victim's listen backlog while the client retries on another member. The add must not be applied
// twice. failedOver is called once the victim's partitions have failed over, and resumed once it runs again.
func (c *cluster) pauseWithAddInBacklog(victim, other, counter string, failedOver, resumed func()) {
	c.t.Helper()
	add, id := newKeyedAdd(counter, ""), c.node(victim).Membership().Record.Node
	defer c.holdClockBack(victim)()
	heal := c.net.partition(victim+":1", "")
	c.eventually(time.Minute, "failed over", func() error {
		if slices.ContainsFunc(c.node(other).Ring().Rows, func(row partition.Row) bool { return slices.Contains(row.InSync, id) }) {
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
	resumed()
	if err := add.connect(c, victim); err != nil {
		c.t.Fatal(err)
	}
	time.Sleep(5 * time.Second) // let the node reconnect, or it would reject the add anyway
	add.sendAllBut(0)
	if add.status() == http.StatusOK { // the receipt has expired, so success means a duplicate add
		c.t.Errorf("%s has applied the add to %s again after its pause", victim, counter)
	}
}

// stopWallClock freezes a machine's wall clock for the given duration, and then corrects it.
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
