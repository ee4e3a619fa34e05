package node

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

// roguePeer is a program that is let in as a node, and says anything it likes to one of the nodes.
type roguePeer struct {
	*transport.Transport
	t  *testing.T
	to *member.Member
}

// nopHandler hears nothing of what others say.
type nopHandler struct{ transport.Handler }

func (nopHandler) Message(partition.NodeID, partition.Incarnation, partition.Lane, []byte) {}
func (nopHandler) Refused(partition.NodeID)                                                {}
func (nopHandler) Lost(partition.NodeID)                                                   {}

// newRoguePeer returns one who says to be that node.
func (c *cluster) newRoguePeer(to string, self transport.Identity) *roguePeer {
	mbr := c.node(to).membership()
	return &roguePeer{t: c.t, to: mbr, Transport: transport.New(transport.Config{
		Self:    self,
		Dial:    c.net.listen("liar:1").dial,
		Resolve: func(partition.NodeID) (string, partition.Incarnation, bool) { return to + ":1", 1, true },
		Handler: nopHandler{},
	})}
}

// call asks a question about the node's own cluster, and returns the answer.
func (l *roguePeer) call(req joinrpc.Request) joinrpc.Response {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), joinrpc.Timeout)
	defer cancel()
	req.Cluster = l.to.Record.Cluster
	body, err := json.Marshal(req)
	if err != nil {
		l.t.Fatal(err)
	}
	_, reply, err := l.Visit(ctx, l.to.JoinRPC.Address, body)
	if err != nil {
		l.t.Fatal(err)
	}
	var resp joinrpc.Response
	if err := json.Unmarshal(reply, &resp); err != nil {
		l.t.Fatal(err)
	}
	return resp
}

// Only silence frees a name. A node that says that it is at a live peer's address must be there.
func TestRoguePeerCannotTakeLivePeersName(t *testing.T) {
	runSim(t, func(c *cluster) {
		var log logBuffer
		c.start("a", func(cfg *Config) { cfg.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		c.startAll("b", "c")
		c.join("b", "a")
		c.join("c", "a")
		l := c.newRoguePeer("a", transport.Identity{Cluster: 1, Node: 1, Incarnation: 1, Address: "b:1"})
		defer l.Close()
		resp := l.call(joinrpc.Request{Kind: joinrpc.Add, JoinID: 7, Peer: &partition.Peer{
			ID: 1, Name: "b", Address: "b:1", Level: partition.NewestLevel,
		}})
		if resp.Result != joinrpc.Refused {
			t.Errorf("the answer to a liar: %+v", resp)
		}
		time.Sleep(10 * time.Second)
		c.expectPeers("a", "b", "c")
		log.expect(t, `msg="b has joined"`, "address=b:1")
		log.expect(t, "request=add", `about="b at b:1"`, "from=liar:1", `outcome="refused: `)
	})
}

// A join raises the version that new writes get. After the last of all versions there would be no write any
// more.
func TestRoguePeerCannotJoinWithMaxTimestamp(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.start("a")
		l := c.newRoguePeer("a", transport.Identity{Cluster: 1, Node: 1, Incarnation: 1, Address: "liar:1"})
		defer l.Close()
		resp := l.call(joinrpc.Request{Kind: joinrpc.Add, JoinID: 7, Stamp: 1<<64 - 1, Peer: &partition.Peer{
			ID: 1, Name: "liar", Address: "liar:1", Level: partition.NewestLevel,
		}})
		if resp.Result != joinrpc.Refused {
			t.Errorf("the answer to a liar: %+v", resp)
		}
		c.expectPeers("a")
		c.put("a", "k", "v")
		c.expect("k", "v", "a")
	})
}

// Only the founder of a node's own cluster sends it to another one.
func TestRoguePeerCannotRedirectNode(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startAll("a", "b", "trap")
		c.join("b", "a")
		l := c.newRoguePeer("b", transport.Identity{Cluster: 1, Node: 1, Incarnation: 1, Address: "liar:1"})
		defer l.Close()
		l.call(joinrpc.Request{Kind: joinrpc.Follow, Contact: "trap:1"})
		time.Sleep(10 * time.Second)
		c.expectPeers("a", "b")
	})
}

// A node that says to be a later start of a peer than there can be is believed only while it is connected.
func TestRoguePeerCannotLockOutByHigherIncarnation(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		names := numbered("n", 3)
		m := startMachines(c, dir, names...)
		c.join("n2", "n1")
		c.join("n3", "n1")
		victim := c.node("n3").membership().Record
		for _, name := range names[:2] {
			l := c.newRoguePeer(name, transport.Identity{Cluster: victim.Cluster, Node: victim.Node, Incarnation: partition.MaxCount, Address: "liar:1"})
			heartbeat := replica.EncodeMessage(&replica.Heartbeat{Version: 1})
			for lane := range partition.Lane(partition.Lanes) {
				l.Send(l.to.Record.Node, lane, heartbeat...)
			}
			time.Sleep(time.Second)
			l.Close()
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

// By joins, a client could find out which services there are in the network of a node, and what they answer.
func TestJoinErrorLeaksNothingAboutOtherServices(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.start("a")
		var messages []string
		for service, banner := range map[string]string{
			"nobody": "", "web": "HTTP/1.1 200 OK\r\n\r\na page of the intranet", "mail": "220 a mail server\r\n",
			"door": "HTTP/1.1 401 Unauthorized\r\nContent-Length: 6\r\n\r\nsecret",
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
			t.Errorf("the answers differ:\n%s", strings.Join(messages, "\n"))
		}
	})
}

// serveBanner answers every connection with the same text, until l is closed.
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
