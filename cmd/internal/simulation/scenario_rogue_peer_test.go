package simulation

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/transport"
)

// roguePeer passes as a node, and sends arbitrary messages to one of the nodes.
type roguePeer struct {
	*transport.Transport
	t  *testing.T
	to *member.Member
}

// nopHandler ignores all that it receives.
type nopHandler struct{ transport.Handler }

func (nopHandler) Message(partition.NodeID, partition.Incarnation, partition.Lane, []byte) {}
func (nopHandler) Refused(partition.NodeID)                                                {}
func (nopHandler) Lost(partition.NodeID)                                                   {}

// newRoguePeer returns a roguePeer that claims the identity self.
func (c *cluster) newRoguePeer(to string, self transport.Identity) *roguePeer {
	mbr := c.node(to).Membership()
	self.Level = partition.NewestLevel
	return &roguePeer{t: c.t, to: mbr, Transport: transport.New(transport.Config{
		Self:    self,
		Dial:    c.net.listen("rogue:1").dial,
		Resolve: func(partition.NodeID) (string, partition.Incarnation, bool) { return to + ":1", 1, true },
		Handler: nopHandler{},
	})}
}

// call sends a request about the node's own cluster.
func (rogue *roguePeer) call(req joinrpc.Request) joinrpc.Response {
	rogue.t.Helper()
	ctx, cancel := context.WithTimeout(rogue.t.Context(), joinrpc.Timeout)
	defer cancel()
	req.Cluster = rogue.to.Record.Cluster
	body, err := json.Marshal(req)
	if err != nil {
		rogue.t.Fatal(err)
	}
	_, reply, err := rogue.Visit(ctx, rogue.to.JoinRPC.Address, body)
	if err != nil {
		rogue.t.Fatal(err)
	}
	var resp joinrpc.Response
	if err := json.Unmarshal(reply, &resp); err != nil {
		rogue.t.Fatal(err)
	}
	return resp
}

// A name can be reused only when its peer is down. A joiner that claims a live peer's address must actually be
// listening at that address.
func TestRoguePeerCannotTakeLivePeersName(t *testing.T) {
	runSim(t, func(c *cluster) {
		var log logBuffer
		c.start("a", func(cfg *Config) { cfg.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		c.startAll("b", "c")
		c.join("b", "a")
		c.join("c", "a")
		rogue := c.newRoguePeer("a", transport.Identity{Cluster: 1, Node: 1, Incarnation: 1, Address: "b:1"})
		defer rogue.Close()
		resp := rogue.call(joinrpc.Request{Kind: joinrpc.Add, JoinID: 7, Peer: &partition.Peer{
			ID: 1, Name: "b", Address: "b:1", Level: partition.NewestLevel,
		}})
		if resp.Result != joinrpc.Refused {
			t.Errorf("the response to a rogue peer: %+v", resp)
		}
		time.Sleep(10 * time.Second)
		c.expectPeers("a", "b", "c")
		log.expect(t, `msg="b has joined"`, "address=b:1")
		log.expect(t, "request=add", `about="b at b:1"`, "from=rogue:1", `outcome="refused: `)
	})
}

// A join raises the timestamps of new writes. After the maximum, no write would be possible.
func TestRoguePeerCannotJoinWithMaxTimestamp(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.start("a")
		rogue := c.newRoguePeer("a", transport.Identity{Cluster: 1, Node: 1, Incarnation: 1, Address: "rogue:1"})
		defer rogue.Close()
		resp := rogue.call(joinrpc.Request{Kind: joinrpc.Add, JoinID: 7, Timestamp: 1<<64 - 1, Peer: &partition.Peer{
			ID: 1, Name: "rogue", Address: "rogue:1", Level: partition.NewestLevel,
		}})
		if resp.Result != joinrpc.Refused {
			t.Errorf("the response to a rogue peer: %+v", resp)
		}
		c.expectPeers("a")
		c.put("a", "k", "v")
		c.expect("k", "v", "a")
	})
}

// Only a member of a node's own cluster may redirect it.
func TestRoguePeerCannotRedirectNode(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startAll("a", "b", "trap")
		c.join("b", "a")
		rogue := c.newRoguePeer("b", transport.Identity{Cluster: 1, Node: 1, Incarnation: 1, Address: "rogue:1"})
		defer rogue.Close()
		rogue.call(joinrpc.Request{Kind: joinrpc.Follow, Contact: "trap:1"})
		time.Sleep(10 * time.Second)
		c.expectPeers("a", "b")
	})
}

// A rogue peer claims an impossibly high incarnation (restart count) for a member. The claim must count only while the
// rogue peer is connected.
func TestRoguePeerCannotLockMemberOutByForgingItsRestartCount(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		names := numbered("n", 3)
		m := startMachines(c, dir, names...)
		c.join("n2", "n1")
		c.join("n3", "n1")

		victim := c.node("n3").Membership().Record
		for _, name := range names[:2] {
			rogue := c.newRoguePeer(name, transport.Identity{Cluster: victim.Cluster, Node: victim.Node, Incarnation: partition.MaxCount, Address: "rogue:1"})
			heartbeat := replica.EncodeMessage(&replica.Heartbeat{Version: 1})
			for lane := range partition.Lane(partition.Lanes) {
				rogue.Send(rogue.to.Record.Node, lane, heartbeat...)
			}
			time.Sleep(time.Second)
			rogue.Close()
		}

		c.net.cut(func(string, string) bool { return true })
		time.Sleep(10 * time.Second)
		c.awaitOneMap(names)
		for i, key := range c.keyOfEach() {
			c.put(names[i%3], key, "v")
		}

		m.stop([]string{"n3"})
		m.open("n3")
		m.release("n3")
		c.awaitReady(c.node("n3"))
		c.awaitOneMap(names)
	})
}

// If join errors described the target, a client could use joins to scan the node's network and read service banners.
func TestJoinErrorLeaksNothingAboutOtherServices(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.start("a")
		var messages []string
		for service, banner := range map[string]string{
			"nobody": "", "web": "HTTP/1.1 200 OK\r\n\r\na page of the intranet", "mail": "220 a mail server\r\n",
			"auth": "HTTP/1.1 401 Unauthorized\r\nContent-Length: 6\r\n\r\nsecret",
		} {
			if banner != "" {
				l := c.net.listen(service + ":1")
				defer l.Close()
				c.tasks.Go(func() { serveBanner(l, banner) })
			}
			_, err := c.tryJoin("a", service)
			errIs(t, err, partition.ErrUnavailable)
			messages = append(messages, strings.ReplaceAll(fmt.Sprint(err), service, "x"))
		}
		if slices.Sort(messages); len(slices.Compact(slices.Clone(messages))) != 1 {
			t.Errorf("the errors differ:\n%s", strings.Join(messages, "\n"))
		}
	})
}

// serveBanner sends text on every connection, until l is closed.
func serveBanner(l net.Listener, text string) {
	for {
		nc, err := l.Accept()
		if err != nil {
			return
		}
		io.WriteString(nc, text)
		nc.Read(make([]byte, 1024))
		nc.Close()
	}
}
