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

// liar is a program that is let in as a node, and says anything it likes to one of the nodes.
type liar struct {
	*transport.Transport
	t  *testing.T
	to *member.Member
}

// deaf hears nothing of what others say.
type deaf struct{ transport.Handler }

func (deaf) Message(partition.NodeID, partition.Incarnation, partition.Lane, []byte) {}
func (deaf) Refused(partition.NodeID)                                                {}
func (deaf) Lost(partition.NodeID)                                                   {}

// liar returns one who says to be that node.
func (c *cluster) liar(to string, self transport.Identity) *liar {
	ms := c.node(to).membership()
	return &liar{t: c.t, to: ms, Transport: transport.New(transport.Config{
		Self:    self,
		Dial:    c.net.station("liar:1").dial,
		Resolve: func(partition.NodeID) (string, partition.Incarnation, bool) { return to + ":1", 1, true },
		Handler: deaf{},
	})}
}

// ask asks a question about the node's own cluster, and returns the answer.
func (l *liar) ask(q joinrpc.Request) joinrpc.Response {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), joinrpc.Timeout)
	defer cancel()
	q.Cluster = l.to.Record.Cluster
	body, err := json.Marshal(q)
	if err != nil {
		l.t.Fatal(err)
	}
	_, reply, err := l.Visit(ctx, l.to.JoinRPC.Address, body)
	if err != nil {
		l.t.Fatal(err)
	}
	var a joinrpc.Response
	if err := json.Unmarshal(reply, &a); err != nil {
		l.t.Fatal(err)
	}
	return a
}

// Only silence frees a name. A node that says that it is at a live peer's address must be there.
func TestNobodyTakesTheNameOfALivePeer(t *testing.T) {
	inBubble(t, func(c *cluster) {
		var log logText
		c.start("a", func(cfg *Config) { cfg.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		c.startAll("b", "c")
		c.join("b", "a")
		c.join("c", "a")
		l := c.liar("a", transport.Identity{Cluster: 1, Node: 1, Incarnation: 1, Address: "b:1"})
		defer l.Close()
		a := l.ask(joinrpc.Request{Kind: joinrpc.Add, JoinID: 7, Peer: &partition.Peer{
			ID: 1, Name: "b", Address: "b:1", Level: partition.NewestLevel,
		}})
		if a.Result != joinrpc.Refused {
			t.Errorf("the answer to a liar: %+v", a)
		}
		time.Sleep(10 * time.Second)
		c.peers("a", "b", "c")
		log.expect(t, `msg="b has joined"`, "address=b:1")
		log.expect(t, "request=add", `about="b at b:1"`, "from=liar:1", `outcome="refused: `)
	})
}

// A join raises the version that new writes get. After the last of all versions there would be no write any
// more.
func TestNobodyJoinsWithTheLastVersion(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.start("a")
		l := c.liar("a", transport.Identity{Cluster: 1, Node: 1, Incarnation: 1, Address: "liar:1"})
		defer l.Close()
		a := l.ask(joinrpc.Request{Kind: joinrpc.Add, JoinID: 7, Stamp: 1<<64 - 1, Peer: &partition.Peer{
			ID: 1, Name: "liar", Address: "liar:1", Level: partition.NewestLevel,
		}})
		if a.Result != joinrpc.Refused {
			t.Errorf("the answer to a liar: %+v", a)
		}
		c.peers("a")
		c.put("a", "k", "v")
		c.expect("k", "v", "a")
	})
}

// Only the founder of a node's own cluster sends it to another one.
func TestNobodyElseSendsANodeToAnotherCluster(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startAll("a", "b", "trap")
		c.join("b", "a")
		l := c.liar("b", transport.Identity{Cluster: 1, Node: 1, Incarnation: 1, Address: "liar:1"})
		defer l.Close()
		l.ask(joinrpc.Request{Kind: joinrpc.Follow, Contact: "trap:1"})
		time.Sleep(10 * time.Second)
		c.peers("a", "b")
	})
}

// A node that says to be a later start of a peer than there can be is believed only while it is connected.
func TestNobodyKeepsAPeerOutByALaterIncarnation(t *testing.T) {
	dir := memoryDir(t)
	inBubble(t, func(c *cluster) {
		names := numbered("n", 3)
		m := startMachines(c, dir, names...)
		c.join("n2", "n1")
		c.join("n3", "n1")
		victim := c.node("n3").membership().Record
		for _, name := range names[:2] {
			l := c.liar(name, transport.Identity{Cluster: victim.Cluster, Node: victim.Node, Incarnation: partition.MaxCount, Address: "liar:1"})
			beacon := replica.EncodeMessage(&replica.Heartbeat{Version: 1})
			for lane := range partition.Lane(partition.Lanes) {
				l.Send(l.to.Record.Node, lane, beacon...)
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
func TestAJoinTellsNothingOfOtherServices(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.start("a")
		var answers []string
		for service, says := range map[string]string{
			"nobody": "", "web": "HTTP/1.1 200 OK\r\n\r\na page of the intranet", "mail": "220 a mail server\r\n",
			"door": "HTTP/1.1 401 Unauthorized\r\nContent-Length: 6\r\n\r\nsecret",
		} {
			if says != "" {
				l := c.net.station(service + ":1")
				defer l.Close()
				c.tasks.Go(func() { answerAll(l, says) })
			}
			_, err := c.tryJoin("a", service)
			errIs(t, err, partition.ErrUnavailable)
			answers = append(answers, strings.ReplaceAll(fmt.Sprint(err), service, "x"))
		}
		if slices.Sort(answers); len(slices.Compact(slices.Clone(answers))) != 1 {
			t.Errorf("the answers differ:\n%s", strings.Join(answers, "\n"))
		}
	})
}

// answerAll answers every connection with the same text, until l is closed.
func answerAll(l net.Listener, text string) {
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
