package client

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi/frame"
	"pipelinedht/httpapi/record"
)

// muxNode is a fake node that serves HTTP requests itself, and hands multiplexed connections to the test.
type muxNode struct {
	t            *testing.T
	client       *Client
	isOld        bool   // do not offer multiplexing
	reply        string // the response to the client's preface
	httpRequests atomic.Int32
	prefaces     chan net.Conn

	mux    net.Conn
	frames frame.Reader
}

func withMuxNode(t *testing.T, test func(t *testing.T, n *muxNode)) {
	synctest.Test(t, func(t *testing.T) {
		n := &muxNode{t: t, client: New("http://node:1"), reply: frame.Preface, prefaces: make(chan net.Conn, 9)}
		n.client.cluster.isOfOneNode = true // a test responds to each frame itself, so the client must not wait for a restart
		n.client.cluster.pool.transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			go n.serve(far)
			return near, nil
		}
		defer n.client.Close() // the test fails if this leaves a goroutine
		test(t, n)
	})
}

func (n *muxNode) serve(conn net.Conn) {
	in := bufio.NewReader(conn)
	start, _ := in.Peek(len(frame.Preface))
	if string(start) == frame.Preface {
		n.prefaces <- conn
		io.WriteString(conn, n.reply)
		return
	}

	for r, err := http.ReadRequest(in); err == nil; r, err = http.ReadRequest(in) {
		io.Copy(io.Discard, r.Body)
		n.httpRequests.Add(1)
		time.Sleep(time.Millisecond)
		announcement := ""
		if r.Header.Get("Connection") == frame.Option && !n.isOld {
			announcement = frame.Announcement + ": true\r\n"
		}
		fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nETag: \"1\"\r\n%sContent-Length: 0\r\n\r\n", announcement)
	}
}

func (n *muxNode) overlapCalls() {
	first := n.put(n.t.Context(), "a")
	n.expectResult(n.put(n.t.Context(), "b"), nil)
	n.expectResult(first, nil)
	synctest.Wait()
}

func (n *muxNode) open() {
	n.overlapCalls()
	n.mux = <-n.prefaces
	n.frames = frame.NewReader(n.mux)
	n.httpRequests.Store(0)
}

func (n *muxNode) put(ctx context.Context, key string) <-chan error {
	result := make(chan error, 1)
	go func() {
		_, err := n.client.Put(ctx, key, []byte("v"), PutOptions{})
		result <- err
	}()
	synctest.Wait()
	return result
}

func (n *muxNode) expectFrame(kind frame.Kind, line string) (id uint64) {
	n.t.Helper()
	f, err := n.frames.Next()
	if err != nil || f.Kind != kind || !strings.HasPrefix(f.Head, line) {
		n.t.Fatalf("got %+v, %v, want kind %d with %q", f, err, kind, line)
	}
	return f.ID
}

// receivePut starts a put, and reads its request.
func (n *muxNode) receivePut(key string) (result <-chan error, id uint64) {
	n.t.Helper()
	result = n.put(n.t.Context(), key)
	return result, n.expectFrame(frame.Request, "POST /db/"+key)
}

func (n *muxNode) answer(kind frame.Kind, id uint64, status int) {
	n.mux.Write(frame.Append(nil, kind, id, fmt.Appendf(nil, "%d\nETag:\"7\"\n", status), nil))
}

func (n *muxNode) expectResult(result <-chan error, want error) {
	n.t.Helper()
	err := <-result
	if !errors.Is(err, want) {
		n.t.Errorf("got %v, want %v", err, want)
	}
}

func (n *muxNode) expectHTTPRequests(want int32) {
	n.t.Helper()
	if n.httpRequests.Load() != want {
		n.t.Errorf("got %d single requests, want %d", n.httpRequests.Load(), want)
	}
}

func TestMultiplexedCallsGetTheirOwnResults(t *testing.T) {
	withMuxNode(t, func(t *testing.T, n *muxNode) {
		n.open()
		start := time.Now()
		slow, slowID := n.receivePut("slow")
		refused, refusedID := n.receivePut("refused")

		n.answer(frame.Response, refusedID, 412)
		n.expectResult(refused, ErrCondition)
		n.client.Close()
		n.answer(frame.Response, slowID, 200)
		n.expectResult(slow, nil)

		if time.Since(start) != 0 {
			t.Errorf("the calls have waited for %v", time.Since(start))
		}
	})
}

func TestCancelledMultiplexedWriteIsUnknownOnlyIfItWasSent(t *testing.T) {
	withMuxNode(t, func(t *testing.T, n *muxNode) {
		n.open()
		ctx, cancel := context.WithCancel(t.Context())
		sent := n.put(ctx, "sent") // it blocks the writer, because the node does not read yet
		queued := n.put(ctx, "queued")

		cancel()
		n.expectResult(sent, ErrUnknown)
		n.expectResult(queued, ErrNotDone)

		n.expectFrame(frame.Request, "POST /db/sent")
		n.answer(frame.Response, n.expectFrame(frame.Cancel, ""), 504)
		next, id := n.receivePut("next")
		n.answer(frame.Response, id, 200)
		n.expectResult(next, nil)
	})
}

func TestMultiplexedWriteIsRetriedOnlyIfItHadNoEffect(t *testing.T) {
	withMuxNode(t, func(t *testing.T, n *muxNode) {
		n.open()
		declined, declinedID := n.receivePut("declined")
		last, lastID := n.receivePut("last")
		late, _ := n.receivePut("late")

		n.answer(frame.Declined, declinedID, 0)
		n.answer(frame.GoAway, lastID, 0)
		n.mux.Close()

		n.expectResult(declined, nil)
		n.expectResult(last, ErrUnknown)
		n.expectResult(late, nil)
		n.expectHTTPRequests(2)
	})
}

func TestWriteReturnsErrNotDoneIfFallbackToHTTPCannotConnect(t *testing.T) {
	withMuxNode(t, func(t *testing.T, n *muxNode) {
		n.open()
		transport := n.client.cluster.pool.transport
		transport.CloseIdleConnections()
		transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }
		declined, id := n.receivePut("declined")

		n.answer(frame.Declined, id, 0)

		n.expectResult(declined, ErrNotDone)
	})
}

func TestCallWaitingToDialUsesNewMultiplexedConnection(t *testing.T) {
	withMuxNode(t, func(t *testing.T, n *muxNode) {
		n.open()
		transport := n.client.cluster.pool.transport
		transport.CloseIdleConnections()
		transport.DialContext = n.client.cluster.pool.counted(transport.DialContext)
		l := n.client.cluster.home
		mux := l.link.mux.Swap(nil)
		for range firstDials {
			l.pacer.takeTurn()
		}
		waiting := n.put(t.Context(), "k")

		l.link.mux.Store(mux)
		l.pacer.wake(1)

		n.answer(frame.Response, n.expectFrame(frame.Request, "POST /db/k"), 200)
		n.expectResult(waiting, nil)
		n.expectHTTPRequests(0)
	})
}

func TestMultiplexedReadIsRetriedWhenConnectionFails(t *testing.T) {
	withMuxNode(t, func(t *testing.T, n *muxNode) {
		n.open()
		go func() {
			n.frames.Next()
			n.answer(frame.Response, 99, 200) // an unknown request ID
		}()

		value, err := n.client.Get(t.Context(), "k")
		if err != nil || value.Version != 1 {
			t.Errorf("got %+v, %v, want the response to a single request", value, err)
		}
	})
}

func TestMultiplexedReadDoesNotSeeEarlierResponseHeaders(t *testing.T) {
	withMuxNode(t, func(t *testing.T, n *muxNode) {
		n.open()
		for version := Version(1); version < 20; version++ {
			go func() {
				request, _ := n.frames.Next()
				n.mux.Write(frame.Append(nil, frame.Response, request.ID, []byte("200\nETag:"+version.tag()+"\n"), nil))
			}()

			value, err := n.client.Get(t.Context(), "k")
			if err != nil || value.Version != version {
				t.Fatalf("got %+v, %v, want version %d", value, err, version)
			}
		}
	})
}

func TestUnresponsiveMultiplexedConnectionIsReplaced(t *testing.T) {
	withMuxNode(t, func(t *testing.T, n *muxNode) {
		n.open()
		stalled, id := n.receivePut("stalled")
		time.Sleep(probeAfter)

		n.overlapCalls()
		<-n.prefaces

		n.answer(frame.Response, id, 200)
		n.expectResult(stalled, nil)
	})
}

func TestCallsEndAtTheirDeadlineWhenNodeStopsReading(t *testing.T) {
	withMuxNode(t, func(t *testing.T, n *muxNode) {
		n.open()
		start := time.Now()

		burst(n.client, frame.MaxInFlight+10, stallInterval/2)

		if time.Since(start) != stallInterval/2 {
			t.Errorf("the calls have taken %v", time.Since(start))
		}
	})
}

// The test fails if a goroutine is left.
func TestGoAwayClosesUnusedMultiplexedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		newMuxConn(near, near)

		far.Write(frame.Append(nil, frame.GoAway, 0, nil, nil))

		_, err := far.Read(make([]byte, 1))
		if err != io.EOF {
			t.Errorf("got %v, want the end of the connection", err)
		}
	})
}

func TestBatchOfGetsIsMultiplexedUnlessRecentlyDeclined(t *testing.T) {
	withMuxNode(t, func(t *testing.T, n *muxNode) {
		n.open()
		batch := func(op string) <-chan record.Answer {
			result := make(chan record.Answer, 1)
			operations := []record.Operation{{Op: op, Key: "k"}}
			go func() {
				for answer := range n.client.Batch(t.Context(), slices.Values(operations)) {
					result <- answer
				}
			}()
			return result
		}

		<-batch("delete")
		n.expectHTTPRequests(1)

		declined := batch("get")
		n.answer(frame.Declined, n.expectFrame(frame.Request, "POST "+frame.GetsTarget), 0)
		<-declined
		<-batch("get")
		n.expectHTTPRequests(3)

		time.Sleep(getsPause)
		muxed := batch("get")
		id := n.expectFrame(frame.Request, "POST "+frame.GetsTarget)
		n.mux.Write(frame.Append(nil, frame.Response, id, []byte("200\n"), []byte(`{"status":200,"value":"v"}`+"\n")))
		if got := <-muxed; string(got.Value) != "v" {
			t.Errorf("got %+v, want the value v", got)
		}
	})
}

func TestCallsUseHTTPWhenMultiplexingIsUnavailable(t *testing.T) {
	for name, test := range map[string]struct {
		arrange  func(*muxNode)
		prefaces int
	}{
		"an old node, or a proxy":   {func(n *muxNode) { n.isOld = true }, 0},
		"switched off":              {func(n *muxNode) { n.client.DisableMerging = true }, 0},
		"a password in the address": {func(n *muxNode) { n.client.cluster.home.address = ":token@node:1" }, 0},
		"a careless proxy":          {func(n *muxNode) { n.reply = "HTTP/1.1 400 Bad Request\r\n\r\n" }, 1},
	} {
		withMuxNode(t, func(t *testing.T, n *muxNode) {
			test.arrange(n)

			for range 3 {
				n.overlapCalls()
				time.Sleep(time.Minute)
			}

			n.expectHTTPRequests(6)
			if len(n.prefaces) != test.prefaces {
				t.Errorf("%s: got %d prefaces, want %d", name, len(n.prefaces), test.prefaces)
			}
		})
	}
}

func TestOnlySmallCallsAreMultiplexedToDistantNode(t *testing.T) {
	for size, wantHTTPRequests := range map[int]int32{100: 0, 20 << 10: 1} {
		withMuxNode(t, func(t *testing.T, n *muxNode) {
			n.open()
			for range 10 {
				result, id := n.receivePut("earlier")
				n.mux.Write(frame.Append(nil, frame.Response, id, []byte("200\nETag:\"7\"\n"), make([]byte, size)))
				n.expectResult(result, nil)
			}
			n.client.cluster.home.roundTrip.nanos.Store(int64(20 * time.Millisecond))

			n.receivePut("first")
			n.put(t.Context(), "second")
			time.Sleep(time.Second)

			n.expectHTTPRequests(wantHTTPRequests)
		})
	}
}

func TestReadOnlyTransactionUsesHTTPIfNodeCannotMultiplexIt(t *testing.T) {
	withMuxNode(t, func(t *testing.T, n *muxNode) {
		n.open()
		// start begins a transaction, and returns once its first attempt has been sent.
		start := func() (cancel func()) {
			n.client.cluster.layout.Store(&layout{cluster: "c", level: minLevel})
			ctx, cancel := context.WithCancel(t.Context())
			go n.client.Atomic(ctx, operationsOn("get", "a", "b"))
			synctest.Wait()
			return cancel
		}

		cancel := start()
		n.expectHTTPRequests(0)
		n.answer(frame.Declined, n.expectFrame(frame.Request, "POST /db?atomic"), 0)
		synctest.Wait()
		n.expectHTTPRequests(1)
		cancel()

		cancel = start()
		n.expectHTTPRequests(2)
		cancel()
		time.Sleep(time.Second) // lets the fake node finish
	})
}

func TestCallsReturnToMultiplexedConnectionAfterStall(t *testing.T) {
	withMuxNode(t, func(t *testing.T, n *muxNode) {
		n.open()
		stalled, id := n.receivePut("stalled")
		time.Sleep(probeAfter)
		p := n.client.cluster.pool
		p.transport.CloseIdleConnections()
		p.transport.DialContext = p.counted(p.transport.DialContext)
		for range firstDials {
			n.client.cluster.home.pacer.takeTurn()
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		waiting := n.put(ctx, "waiting")

		n.answer(frame.Response, id, 200)
		n.expectResult(stalled, nil)

		n.answer(frame.Response, n.expectFrame(frame.Request, "POST /db/waiting"), 200)
		n.expectResult(waiting, nil)
	})
}

func TestMultiplexedConnectionIsClosedOnlyWhenIdle(t *testing.T) {
	withMuxNode(t, func(t *testing.T, n *muxNode) {
		n.open()
		for range 5 {
			time.Sleep(maxIdleTime / 3)
			result, id := n.receivePut("k")
			n.answer(frame.Response, id, 200)
			n.expectResult(result, nil)
		}

		n.mux.SetReadDeadline(time.Now().Add(maxIdleTime))
		if _, err := n.frames.Next(); err != io.EOF {
			t.Errorf("got %v, want the end of the connection", err)
		}
	})
}

func TestCancelledRequestsFillMultiplexedConnectionUntilNodeResponds(t *testing.T) {
	withMuxNode(t, func(t *testing.T, n *muxNode) {
		n.open()
		go io.Copy(io.Discard, n.mux)
		link := &n.client.cluster.home.link

		burst(n.client, frame.MaxInFlight, time.Millisecond)
		if link.available() != nil {
			t.Error("the connection takes requests that the node would not read")
		}

		n.answer(frame.Declined, 1, 0)
		synctest.Wait()
		if link.available() == nil {
			t.Error("the connection takes no request after a response")
		}
	})
}

func TestHookHeadersTravelInFramesUnlessTheyAreTooMany(t *testing.T) {
	withMuxNode(t, func(t *testing.T, n *muxNode) {
		n.open()
		values := []string{"1"}
		n.client.Hook = func(_ context.Context, call *Call) func() {
			call.Header["Traceparent"] = values
			return nil
		}

		result := n.put(t.Context(), "k")
		f, err := n.frames.Next()
		if err != nil || !strings.Contains(f.Head, "\nTraceparent:1\n") {
			t.Fatalf("got %+v, %v, want a request with the hook's header", f, err)
		}
		n.answer(frame.Response, f.ID, http.StatusOK)
		n.expectResult(result, nil)

		values = slices.Repeat(values, frame.MaxFields) // a node would close the connection
		n.expectResult(n.put(t.Context(), "k"), nil)
		if got := n.httpRequests.Load(); got != 1 {
			t.Errorf("got %d HTTP requests, want 1", got)
		}
	})
}

func TestUnusedHookAllocatesNothing(t *testing.T) {
	c := New("node:1")
	allocations := testing.AllocsPerRun(10, func() {
		var err error
		s := c.session()
		defer s.beginCall(t.Context(), Call{Operation: "get", Key: "k"}).end(&err)
	})
	if allocations != 0 {
		t.Errorf("got %v allocations, want none", allocations)
	}
}
