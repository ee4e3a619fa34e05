package simulation

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node"
	"pipelinedht/httpapi/errcode"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/harness"
)

// Why a node is not ready during its leave, and after it.
var (
	leavingReason = partition.ErrUnavailable.Error() + ": this node is leaving its cluster"
	retiredReason = node.ErrLeft.Error() + "; until then " + admin.ErrRetired.Error()
)

// withRetiringNodes runs a test on a cluster of a, b and c, which have disks, and therefore retire when they leave.
func withRetiringNodes(t *testing.T, test func(*cluster, *machines)) {
	t.Parallel()
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		c.partitions = 4
		m := newMachines(c, dir, "a", "b", "c")
		m.openAll()
		c.joinFirst(m.names)
		test(c, m)
	})
}

// keepAlive is one HTTP connection to a node, as a TCP load balancer keeps it open.
type keepAlive struct {
	t *testing.T
	net.Conn
	responses *bufio.Reader
}

func (c *cluster) connect(name string) *keepAlive {
	conn, err := c.net.listen(clientPrefix+"keep-alive").dial(c.ctx, name+":1")
	harness.Must(c.t, err)
	harness.Must(c.t, conn.SetDeadline(time.Now().Add(time.Minute)))
	return &keepAlive{c.t, conn, bufio.NewReader(conn)}
}

// send sends a request such as "GET /db/k". A PUT or POST gets a body that is valid as a value and as a batch.
func (k *keepAlive) send(request string, headers ...string) *keepAlive {
	body := ""
	if strings.HasPrefix(request, "PUT") || strings.HasPrefix(request, "POST") {
		body = `{"key":"k","value":"v"}`
		headers = append(headers, "Content-Type: application/x-ndjson", fmt.Sprint("Content-Length: ", len(body)))
	}
	_, err := fmt.Fprintf(k, "%s HTTP/1.1\r\n%s\r\n\r\n%s", request, strings.Join(append(headers, "Host: node"), "\r\n"), body)
	harness.Must(k.t, err)
	return k
}

func (k *keepAlive) receive() (*http.Response, string) {
	k.t.Helper()
	resp, err := http.ReadResponse(k.responses, nil)
	harness.Must(k.t, err)
	body, err := io.ReadAll(resp.Body)
	harness.Must(k.t, err)
	return resp, string(body)
}

// expectServed writes a key, and checks whether the response ends the connection.
func (k *keepAlive) expectServed(wantClose bool) {
	k.t.Helper()
	if resp, body := k.send("PUT /db/k").receive(); resp.StatusCode != http.StatusOK || resp.Close != wantClose {
		k.t.Errorf("got %s %q with close %t, want 200 with close %t", resp.Status, body, resp.Close, wantClose)
	}
}

// expectRefusal receives the response of a retired node, and returns the cluster that it names.
func (k *keepAlive) expectRefusal(what string) (cluster string) {
	k.t.Helper()
	defer k.Close()
	resp, body := k.receive()
	if resp.StatusCode != http.StatusServiceUnavailable || resp.Header.Get(errcode.Header) != errcode.LeftCluster || !resp.Close {
		k.t.Errorf("%s: got %s %v with close %t, want 503 left_cluster with close", what, resp.Status, resp.Header, resp.Close)
	}
	expectWords(k.t, body, "dht leave --alone", "join")
	return resp.Header.Get("DHT-Cluster")
}

func (c *cluster) expectRetired(name string) {
	c.t.Helper()
	c.connect(name).send("PUT /db/k").expectRefusal("a write at " + name)
}

func TestRetiredNodeRejectsAllKeyAccess(t *testing.T) {
	withRetiringNodes(t, func(c *cluster, _ *machines) {
		former := c.node("c").Ring().Cluster.String()
		c.leave("c")
		own := c.node("c").Ring().Cluster.String()

		for _, request := range []string{
			"GET /db/k", "PUT /db/k", "DELETE /db/k", "PATCH /db/k?ttl=5", "LOCK /db/k", "POST /db", "POST /db?atomic",
			"GET /db", "GET /db?prefix=", "GET /db?count", "GET /db?watch", "POST /dht/backup", "GET /", "GET /readyz",
		} {
			for _, header := range []string{"Accept: */*", "Prefer: wait=9", "DHT-Cluster: *", "DHT-Cluster: " + former, "DHT-Cluster: " + own} {
				if named := c.connect("c").send(request, header).expectRefusal(request + " with " + header); named != "" {
					t.Errorf("%s with %s names the cluster %s, which a client would follow", request, header, named)
				}
			}
		}

		errIs(t, c.node("c").Started(), nil)
		expectWords(t, c.status("c").Summary, "c is retired")
	})
}

func TestPendingRequestsAreRejectedOnceNodeRetires(t *testing.T) {
	withRetiringNodes(t, func(c *cluster, _ *machines) {
		n := c.node("c")
		pin := "DHT-Cluster: " + n.Ring().Cluster.String()
		watch := c.connect("c").send("GET /db?watch")
		waiting := map[string]*keepAlive{"a long poll": c.connect("c").send("GET /db/k", "Prefer: wait=50", pin)}

		finish, closing, err := n.EnterGate(c.ctx) // a slow request, for which the switch waits
		harness.Must(t, err)
		left := c.beginLeave("c")
		<-closing
		for _, request := range []string{"GET /db/k", "PUT /db/k", "POST /db?atomic", "GET /db?prefix=", "GET /db?watch"} {
			waiting[request] = c.connect("c").send(request)
			waiting[request+", pinned"] = c.connect("c").send(request, pin)
		}
		batch := c.connect("c").send("POST /db", pin)
		time.Sleep(time.Second)
		finish()
		errIs(t, <-left, nil)

		for what, conn := range waiting {
			conn.expectRefusal(what)
		}
		_, lines := batch.receive()
		expectWords(t, lines, errcode.LeftCluster)
		_, lines = watch.receive()
		expectWords(t, lines, `"status":503`)
		c.standAlone("c")
		c.expect("k", "-", "a", "c")
	})
}

func TestRetiringNodeDrainsConnectionsWithoutFailingRequests(t *testing.T) {
	withRetiringNodes(t, func(c *cluster, _ *machines) {
		busy, idle := c.connect("c"), c.connect("c")
		busy.expectServed(false)
		idle.expectServed(false)
		poll := c.connect("c").send("GET /db/awaited", "Prefer: wait=2")
		time.Sleep(time.Second)

		interrupted, cancel := context.WithTimeout(c.ctx, time.Second) // Ctrl-C does not cancel a leave
		defer cancel()
		go c.node("c").Leave(interrupted, false)
		time.Sleep(time.Millisecond)
		expectWords(t, c.node("c").Ready(), leavingReason)

		time.Sleep(4900 * time.Millisecond)
		busy.expectServed(true)
		if resp, _ := poll.receive(); !resp.Close {
			t.Error("a long poll has kept its connection")
		}

		time.Sleep(time.Second)
		errIs(t, idle.SetReadDeadline(time.Now().Add(time.Millisecond)), nil)
		_, err := idle.responses.ReadByte()
		errIs(t, err, io.EOF)
		c.awaitNotReady("c", retiredReason)
	})
}

func TestRetiringNodeResumesDrainingAfterCrash(t *testing.T) {
	withRetiringNodes(t, func(c *cluster, m *machines) {
		c.options = append(c.options, serveAfterLeave) // the leave goes on as it began
		c.leaveAndCrash(m, "c", false)
		c.awaitNotReady("c", leavingReason)

		time.Sleep(4 * time.Second)
		c.connect("c").expectServed(true)
		c.awaitNotReady("c", retiredReason)
	})
}

func TestRetiringNodeStaysInServiceIfLeaveIsCancelled(t *testing.T) {
	withRetiringNodes(t, func(c *cluster, _ *machines) {
		n := c.node("c")
		version := n.Ring().Version
		left := c.beginLeave("c")
		time.Sleep(time.Second)

		errIs(t, cancelLeave(n), nil)
		errIs(t, <-left, member.ErrCancelled)
		errIs(t, n.Ready(), nil)
		c.connect("c").expectServed(false)
		if got := n.Ring().Version; got != version {
			t.Errorf("the ring went from version %d to %d, although the cancel came before the removal", version, got)
		}
	})
}

func TestRetirementIsAbortedIfQuorumIsLostWhileDraining(t *testing.T) {
	withRetiringNodes(t, func(c *cluster, _ *machines) {
		left := c.beginLeave("c")
		time.Sleep(time.Second)

		heal := c.cutOff("c", "a", "b")
		errIs(t, <-left, partition.ErrUnavailable)
		time.Sleep(10 * time.Second)
		heal()
		time.Sleep(10 * time.Second)

		errIs(t, c.node("c").Ready(), nil)
		c.connect("c").expectServed(false)
	})
}

func TestNodeStaysRetiredIfToldToLeaveAgainWhileTryingToJoin(t *testing.T) {
	withRetiringNodes(t, func(c *cluster, m *machines) {
		c.leave("c")
		c.stop("c")
		m.open("c", withJoin("unreachable:1"))

		c.leave("c")

		c.expectRetired("c")
	})
}

func TestNodeStaysRetiredUntilMadeStandaloneOrJoined(t *testing.T) {
	withRetiringNodes(t, func(c *cluster, m *machines) {
		keys := numbered("k", 30)
		c.putAll("a", keys, "v")
		kept := c.keys("c")
		c.leave("c")
		m.powerOff([]string{"c"})("c")
		c.expectRetired("c")
		c.leave("c")
		c.expectRetired("c")

		c.stop("c")
		m.open("c", withJoin("c:1")) // it finds no cluster
		time.Sleep(2 * node.BootstrapDelay)
		c.expectRetired("c")

		c.standAlone("c")
		m.powerOff([]string{"c"})("c")
		c.expectAll(kept, "v", "c")
		c.connect("c").expectServed(false)

		c.leave("b")
		c.join("b", "a")
		c.expectAll(keys, "v", "b")

		c.leave("b")
		c.stop("b")
		m.open("b", withJoin("a:1"))
		c.awaitOneCluster("a", "b")
		c.connect("b").expectServed(false)
	})
}

func TestMemberThatMovesToAnotherClusterServesThere(t *testing.T) {
	withRetiringNodes(t, func(c *cluster, _ *machines) {
		c.start("x", inMemoryByChoice)
		c.join("c", "x")
		c.connect("c").expectServed(false)
	})
}

func TestNodeThatLeavesWithoutRetiringKeepsServing(t *testing.T) {
	for name, depart := range map[string]func(*cluster, *machines){
		"alone": func(c *cluster, _ *machines) { c.standAlone("c") },
		"forgotten": func(c *cluster, m *machines) {
			start := m.kill([]string{"c"})
			c.eventually(time.Minute, "forget", func() error {
				_, err := c.forget("a", "c", false)
				return err
			})
			start("c")
			c.standAlone("c")
		},
		"left earlier": func(c *cluster, m *machines) {
			for _, c.options = range [][]func(*Config){{serveAfterLeave}, nil} {
				m.stop([]string{"c"})("c")
				c.leave("c")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRetiringNodes(t, func(c *cluster, m *machines) {
				depart(c, m)
				c.connect("c").expectServed(false)
				if c.node("c").State().Get().Retired != 0 {
					t.Error("the node was retired on its way")
				}
			})
		})
	}
}
