package httpapi_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi"
	"pipelinedht/partition"
)

const large = 1 << 20 // bytes of a large value, for servers that have memory for one

func TestRequestsBeyondTheLimitAreRefusedAfterAWhile(t *testing.T) {
	simulated(t, httpapi.Limits{Requests: 1}, func(t *testing.T, f *fixture) {
		f.table.block, f.table.entered = make(chan struct{}), make(chan struct{})
		first := f.dial(t)
		first.get("/db/k")
		<-f.table.entered
		begun := time.Now()
		a := f.ask(t, "PUT", "/db/k", "v")
		a.expectLine(t, 503, "busy with other requests; try again")
		a.expectHeader(t, "Retry-After", "1")
		if took := time.Since(begun); took != 2*time.Second {
			t.Errorf("refused after %v, want 2s", took)
		}
		f.ask(t, "GET", "/healthz", "").expect(t, 200, "")
		close(f.table.block)
		first.receive("GET").expect(t, 200, "")
		if _, ok := f.table.get("k"); ok {
			t.Error("the refused PUT took effect")
		}
	})
}

// A page takes milliseconds. A hundred clients who list all keys must not have everybody else wait behind
// them.
func TestListingsTakeNoTurnsOfOthers(t *testing.T) {
	simulated(t, httpapi.Limits{Requests: 1}, func(t *testing.T, f *fixture) {
		f.table.set("k", "v", 5)
		f.table.block, f.table.entered = make(chan struct{}), make(chan struct{}, 2)
		lister, reader := f.dial(t), f.dial(t)
		lister.get("/db?prefix=k")
		synctest.Wait()
		reader.get("/db/k")
		synctest.Wait()
		if len(f.table.entered) != 2 {
			t.Error("the reader waits for its turn until the listing is done")
		}
		close(f.table.block)
		reader.receive("GET").expect(t, 200, "v")
		lister.receive("GET").expect(t, 200, "k\r\n")
	})
}

func TestASlowSenderHoldsMemoryForTenSeconds(t *testing.T) {
	simulated(t, httpapi.Limits{ValueBytes: large, LargeBytes: large}, func(t *testing.T, f *fixture) {
		slow := f.dial(t)
		slow.send(putHead("slow", large) + strings.Repeat("v", large/2+1))
		time.Sleep(time.Second)
		put := putHead("k", large) + strings.Repeat("v", large)
		f.raw(t, put, false).expectLine(t, 503, "try again")
		f.ask(t, "PUT", "/db/small", "v").expect(t, 200, "")
		time.Sleep(7 * time.Second)
		f.raw(t, put, false).expect(t, 200, "")
		slow.receive("PUT").expectLine(t, 408, "arrived too slowly: timed out after 524289 bytes; nothing was changed")
		slow.expectEnd()
		if _, ok := f.table.get("slow"); ok {
			t.Error("half of a value was stored")
		}
	})
}

// The size of a body without a length is not known in advance. Only the bytes that have arrived count.
func TestASlowSenderWithoutALengthHoldsOnlyWhatItHasSent(t *testing.T) {
	simulated(t, httpapi.Limits{ValueBytes: large, LargeBytes: large}, func(t *testing.T, f *fixture) {
		slow := f.dial(t)
		value := strings.Repeat("v", large)
		slow.send("PUT /db/slow HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n" + chunked(value[:large/4], 10_000))
		time.Sleep(time.Second)
		f.raw(t, putHead("k", large/2)+value[:large/2], false).expect(t, 200, "")
		slow.send(chunked(value[large/4:], 100_000) + "0\r\n\r\n")
		slow.receive("PUT").expect(t, 200, "")
		if got, _ := f.table.get("slow"); got != value {
			t.Errorf("the table got %d bytes, want %d", len(got), large)
		}
	})
}

func TestASlowReaderHoldsMemoryForTenSeconds(t *testing.T) {
	simulated(t, httpapi.Limits{ValueBytes: large, LargeBytes: large}, func(t *testing.T, f *fixture) {
		value := strings.Repeat("v", large)
		f.table.set("k", value, 5)
		slow := f.dial(t)
		slow.get("/db/k")
		slow.reader.Peek(1)
		f.ask(t, "GET", "/db/k", "").expectLine(t, 503, "try again")
		time.Sleep(7 * time.Second)
		f.ask(t, "GET", "/db/k", "").expect(t, 200, value)
		if n, err := io.Copy(io.Discard, slow.reader); n >= large {
			t.Errorf("the slow reader got all %d bytes after the next one, %v", n, err)
		}
	})
}

// A large value is not read until there is memory for it, whichever client asks.
func TestALargeValueTravelsOnceThereIsMemoryForIt(t *testing.T) {
	simulated(t, httpapi.Limits{ValueBytes: large, LargeBytes: large}, func(t *testing.T, f *fixture) {
		value := strings.Repeat("v", large)
		f.table.set("k", value, 5)
		slow := f.dial(t)
		slow.get("/db/k")
		slow.reader.Peek(1)
		f.ask(t, "GET", "/db/k", "").expectLine(t, 503, "try again")
		f.ask(t, "GET", "/db/k", "", `If-None-Match: "5"`).expect(t, 304, "")
		f.ask(t, "GET", "/db/k", "", `If-Match: "4"`).expectLine(t, 412, "")
		if f.table.large != 1 {
			t.Errorf("the value came %d times, want once", f.table.large)
		}
		time.Sleep(7 * time.Second)
		f.ask(t, "GET", "/db/k", "").expect(t, 200, value)
	})
}

// A node reads a large value twice: first its size, then its bytes. Here it has grown before each read.
func TestAValueThatGrowsAllTheTimeCanBeRead(t *testing.T) {
	simulated(t, httpapi.Limits{ValueBytes: large, LargeBytes: large}, func(t *testing.T, f *fixture) {
		entered, goOn := make(chan struct{}), make(chan struct{})
		f.table.hold(entered, goOn)
		defer close(entered)
		go func() {
			value := strings.Repeat("v", large-10)
			for range entered {
				value += "v"
				f.table.set("k", value, partition.Stamp(len(value)))
				goOn <- struct{}{}
			}
		}()
		f.ask(t, "GET", "/db/k", "").expect(t, 200, strings.Repeat("v", large-7))
		f.ask(t, "GET", "/db/k", "").expect(t, 200, strings.Repeat("v", large-4)) // the memory has come back
	})
}

// A large value may take minutes, if the client keeps sending or reading.
func TestLongTransfersMayTakeLong(t *testing.T) {
	const size, piece, pause = 12 << 20, 256 << 10, 4 * time.Second // more than 3 minutes
	simulated(t, httpapi.Limits{}, func(t *testing.T, f *fixture) {
		c := f.dial(t)
		value := strings.Repeat("v", size)
		io.WriteString(c, putHead("k", size))
		for at := 0; at < size; at += piece {
			time.Sleep(pause)
			io.WriteString(c, value[at:at+piece])
		}
		c.receive("PUT").expect(t, 200, "")

		c.get("/db/k")
		c.reader.Peek(1)
		got := 0
		for got < size {
			time.Sleep(pause)
			n, err := io.CopyN(io.Discard, c.reader, piece)
			if got += int(n); err != nil {
				t.Fatalf("after %d bytes: %v", got, err)
			}
		}
	})
}

func TestMemoryAndTurnsComeBack(t *testing.T) {
	// There is room for one large value and one request. If any of these kept it, the next one would be
	// refused.
	f := start(t, httpapi.Limits{ValueBytes: 100_000, LargeBytes: 100_000, Requests: 1})
	whole := "Content-Length: 100000\r\n\r\n" + strings.Repeat("v", 100_000)
	for range 3 {
		f.raw(t, "PUT /db/k HTTP/1.1\r\nHost: x\r\n"+whole[:80_000], true).expectLine(t, 400, "stopped")
		f.raw(t, "PUT /db/k HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"+chunked(whole[:80_000], 1000), true).expectLine(t, 400, "stopped")
		f.raw(t, "PUT /db/k HTTP/1.1\r\nHost: x\r\nIf-Match: \"1\"\r\n"+whole, false).expectLine(t, 412, "nothing")
		f.raw(t, "PUT /db/other HTTP/1.1\r\nHost: x\r\n"+whole, false).expect(t, 200, "")
		f.ask(t, "GET", "/db/other", "").expect(t, 200, strings.Repeat("v", 100_000))
		f.ask(t, "HEAD", "/db/other", "").expect(t, 200, "")
	}
}

// Each time-out counts from when it was set, and cuts off only what it is for.
func TestTimeOuts(t *testing.T) {
	for _, c := range []struct {
		name, sends string
		want        time.Duration // until the connection ends
		status      string        // of the answer before that
	}{
		{"nothing", "", 3 * time.Minute, ""},
		{"half a header", "GET /db/k HTTP/1.1\r\nX: ", 10 * time.Second, ""},
		{"half a body", putHead("new", 10) + "half", time.Minute, "408"},
		{"half a large body", putHead("new", large) + "half", 10 * time.Second, "408"},
		{"part of a body of unknown length", "PUT /db/new HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n64\r\nhalf", time.Minute, "408"},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulated(t, httpapi.Limits{}, func(t *testing.T, f *fixture) {
				f.table.set("k", "v", 5)
				conn := f.dial(t)
				for _, pause := range []time.Duration{0, 11 * time.Second, 179 * time.Second} {
					time.Sleep(pause)
					conn.get("/db/k")
					conn.receive("GET").expect(t, 200, "v")
				}
				begun := time.Now()
				conn.send(c.sends)
				text, _ := io.ReadAll(conn.reader)
				// A connection that ends with an error lingers for half a second, so that the client can read
				// the answer.
				if took := time.Since(begun); took < c.want || took > c.want+time.Second {
					t.Errorf("the connection ended after %v, want %v", took, c.want)
				}
				if want := "HTTP/1.1 " + c.status; c.status != "" && !strings.HasPrefix(string(text), want) {
					t.Errorf("got %q, want %s", text, want)
				}
				if _, ok := f.table.get("new"); ok {
					t.Error("half a value was stored")
				}
			})
		})
	}
}

func TestARequestMayTakeLongerThanItsHeaders(t *testing.T) {
	simulated(t, httpapi.Limits{}, func(t *testing.T, f *fixture) {
		f.table.set("k", "v", 5)
		f.table.block = make(chan struct{})
		c := f.dial(t)
		c.get("/db/k")
		time.Sleep(35 * time.Second)
		close(f.table.block)
		c.receive("GET").expect(t, 200, "v")
	})
}

func TestAJoinHasNoTimeOut(t *testing.T) {
	simulated(t, httpapi.Limits{}, func(t *testing.T, f *fixture) {
		f.cluster.takes = 30 * time.Minute
		f.ask(t, "POST", "/dht/join", "peer1:a:1").expect(t, 200, "")
		f.ask(t, "GET", "/dht/leave", "").expect(t, 200, "")
	})
}

func TestOneConnectionTooManyClosesTheIdlest(t *testing.T) {
	for _, path := range []string{"/healthz", "/db/k"} { // by net/http, and by a fast path
		simulated(t, httpapi.Limits{Connections: 3}, func(t *testing.T, f *fixture) {
			var all []*client
			for range 3 {
				c := f.dial(t)
				c.get(path)
				c.receive("GET")
				all = append(all, c)
				time.Sleep(time.Second)
			}
			// The first one is used again. Now the second one is the idlest.
			all[0].get(path)
			all[0].receive("GET")
			more := f.dial(t)
			all[1].expectEnd()
			for _, c := range []*client{all[0], all[2], more} {
				c.get(path)
				c.receive("GET").expect(t, 200, "")
			}
		})
	}
}

func TestSilentClientsDoNotLockOthersOut(t *testing.T) {
	for what, text := range map[string]string{"says nothing": "", "stops in a header": "GET /db/k HTTP/1.1\r\nX: "} {
		t.Run("who "+what, func(t *testing.T) {
			simulated(t, httpapi.Limits{Connections: 1}, func(t *testing.T, f *fixture) {
				silent := f.dial(t)
				silent.send(text)
				time.Sleep(time.Millisecond)
				f.ask(t, "GET", "/healthz", "").expect(t, 200, "")
				silent.expectEnd()
			})
		})
	}
}

func TestBusyConnectionsAreNeverClosedForOthers(t *testing.T) {
	simulated(t, httpapi.Limits{Connections: 2}, func(t *testing.T, f *fixture) {
		f.table.set("k", "v", 5)
		f.table.block, f.table.entered = make(chan struct{}), make(chan struct{})
		busy := []*client{f.dial(t), f.dial(t)}
		for _, c := range busy {
			c.get("/db/k")
			<-f.table.entered
		}
		f.dial(t).expectEnd()
		close(f.table.block)
		for _, c := range busy {
			c.receive("GET").expect(t, 200, "v")
		}
	})
}

// putHead is the head of a PUT of so many bytes.
func putHead(key string, size int) string {
	return fmt.Sprintf("PUT /db/%s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", key, size)
}

// chunked writes a body in chunks of a size, without the last one.
func chunked(body string, size int) string {
	var b strings.Builder
	for len(body) > 0 {
		n := min(size, len(body))
		fmt.Fprintf(&b, "%x\r\n%s\r\n", n, body[:n])
		body = body[n:]
	}
	return b.String()
}

func TestValuesOfAnyAllowedSizeArrive(t *testing.T) {
	const most = 1 << 20
	f := start(t, httpapi.Limits{ValueBytes: most, LargeBytes: most})
	for _, size := range []int{0, 1, 65_535, 65_536, 65_537, most} {
		value := strings.Repeat("v", size)
		f.raw(t, putHead("k", size)+value, false).expect(t, 200, "")
		if got, _ := f.table.get("k"); got != value {
			t.Errorf("%d bytes: the table got %d", size, len(got))
		}
		f.raw(t, "PUT /db/k HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"+chunked(value, 10_000)+"0\r\n\r\n", false).expect(t, 200, "")
		if got, _ := f.table.get("k"); got != value {
			t.Errorf("%d bytes in chunks: the table got %d", size, len(got))
		}
		if a := f.ask(t, "GET", "/db/k", ""); a.body != value {
			t.Errorf("%d bytes: GET got %d", size, len(a.body))
		}
	}
}

func TestBodiesThatAreRefused(t *testing.T) {
	const most = 100_000
	for _, c := range []struct {
		name, request string
		hangUp        bool
		status        int
		words         string
	}{
		{"a value announced as too large is not even read",
			"PUT /db/k HTTP/1.1\r\nHost: x\r\nContent-Length: 100001\r\n\r\n", false, 413, "value of 100001 bytes: at most 100000"},
		{"nor with an expectation to go on",
			"PUT /db/k HTTP/1.1\r\nHost: x\r\nContent-Length: 100001\r\nExpect: 100-continue\r\n\r\n", false, 413, "at most 100000"},
		{"a value under a key that is too large",
			"PUT /db/" + strings.Repeat("k", 5000) + " HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\n", false, 414, "key of 5000 bytes"},
		{"a value in chunks that grows too large",
			"PUT /db/k HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n" + chunked(strings.Repeat("v", most+1), 1000), false, 413, "value of more than 100000 bytes"},
		{"a value that stops half way",
			"PUT /db/k HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\nhalf", true, 400, "stopped after 4 bytes; nothing was changed"},
		{"a large value that stops half way",
			"PUT /db/k HTTP/1.1\r\nHost: x\r\nContent-Length: 90000\r\n\r\n" + strings.Repeat("v", 70_000), true, 400, "stopped after 70000 bytes"},
		{"a value in chunks that stops half way",
			"PUT /db/k HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n" + chunked("half", 4), true, 400, "stopped after 4 bytes"},
		{"a large value in chunks that stops half way",
			"PUT /db/k HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n" + chunked(strings.Repeat("v", 70_000), 1000), true, 400, "stopped after 70000"},
		{"a value in bad chunks",
			"PUT /db/k HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", true, 400, "stopped after 0"},
		{"a join list announced as too large",
			"POST /dht/join HTTP/1.1\r\nHost: x\r\nContent-Length: 65537\r\n\r\n", false, 413, "join list of 65537 bytes: at most 65536"},
		{"a join list that stops half way",
			"POST /dht/join HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\npeer1:a:1", true, 400, "the join list stopped after 9 bytes"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := start(t, httpapi.Limits{ValueBytes: most})
			f.raw(t, c.request, c.hangUp).expectLine(t, c.status, c.words)
			if len(f.table.records) != 0 || f.cluster.contacts != nil {
				t.Errorf("afterwards: %d keys, joined %v; want nothing changed", len(f.table.records), f.cluster.contacts)
			}
		})
	}
}

// Python and some proxies read no answer before they have sent the whole body.
func TestARefusalReachesClientsThatSendEverythingFirst(t *testing.T) {
	f := start(t, httpapi.Limits{ValueBytes: 100_000})
	const size = 20 << 20 // more than the system buffers
	value := strings.Repeat("v", size)
	for _, c := range []struct {
		request string
		status  int
	}{
		{putHead("k", size) + value, 413},
		{"PUT /db/k HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n" + chunked(value, 1<<20) + "0\r\n\r\n", 413},
		{strings.Replace(putHead("k", size), "\r\n", "\r\nContent-Encoding: gzip\r\n", 1) + value, 415},
		{strings.Replace(putHead("k", size), "/k", "/k?x=1", 1) + value, 400},
	} {
		if a := f.raw(t, c.request, false); a.status != c.status {
			t.Errorf("%.80q...: got %d %q, want %d", c.request, a.status, a.body, c.status)
		}
	}
}

// A head of 128 KiB can have 40,000 headers. They take 30 times as much memory as its bytes, before anybody
// has seen them.
func TestAHeadHasSoManyLinesAtMost(t *testing.T) {
	f := start(t, httpapi.Limits{})
	head := func(lines int) string { return "POST /db/k HTTP/1.1\r\nHost: x\r\n" + strings.Repeat("a:\n", lines-3) }
	body := strings.Repeat("\n", 5000) // looks like the end of many lines
	withBody := fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(body), body)
	f.raw(t, head(256)+withBody, false).expect(t, 200, "")
	if v, _ := f.table.get("k"); v != body {
		t.Errorf("the value has changed on its way: %d bytes, want %d", len(v), len(body))
	}
	// These fit into one reading of net/http. Of a longer head it leaves a rest, and then the client has half
	// a second to read the answer before the connection is reset.
	const long = 1200
	for _, lines := range []int{257, long} {
		if a := f.raw(t, head(lines+1)+"\r\n", false); a.status != 431 {
			t.Errorf("%d lines: got %d %q, want 431", lines, a.status, a.body)
		}
	}

	// On one connection, byte by byte and all at once.
	for _, piece := range []int{1, 100, 1 << 20} {
		c := f.dial(t)
		go func() {
			for rest := strings.Repeat(head(100)+withBody+"\r\n"+head(200)+"\r\n", 3); rest != ""; {
				n := min(piece, len(rest))
				io.WriteString(c.Conn, rest[:n])
				rest = rest[n:]
			}
		}()
		for range 6 {
			c.receive("POST").expect(t, 200, "")
		}
		c.Close()
	}

	// What looks like the end of a head but is none does not end the counting.
	for _, trick := range []string{"", "a: b\n \n\t\n"} {
		c := f.dial(t)
		c.send("POST /db/k HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nv")
		c.receive("POST").expect(t, 200, "")
		c.send("\r\n" + head(10) + trick + strings.Repeat("a:\n", long) + "\r\n") // net/http allows an empty line behind a body
		if a := c.receive("POST"); a.status != 431 {
			t.Errorf("with %q: got %d %q, want 431", trick, a.status, a.body)
		}
	}
}

// What is short in a request and long in memory has a limit of its own.
func TestNothingGrowsManyTimesWhenItIsRead(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.table.set("k", "v", 5)
	for _, path := range []string{"/db", "/db/k", "/dht/ring", "/dht/forget"} {
		f.ask(t, "GET", path+"?x"+strings.Repeat("&x", 9000), "").expectLine(t, 400, "more than 100 parameters")
	}
	f.ask(t, "GET", "/healthz?x"+strings.Repeat("&x", 100), "").expect(t, 200, "")
	tags := strings.Repeat(`"1",`, 99) + `"5"`
	f.ask(t, "GET", "/db/k", "", "If-None-Match: "+tags).expect(t, 304, "")
	for _, header := range []string{"If-None-Match: ", "If-Match: "} {
		f.ask(t, "GET", "/db/k", "", waitTenMinutes, header+`"2",`+tags).expectLine(t, 400, "more than 100 ETags")
	}
}

// 4,096 clients that asked for the map and did not read it took 850 MB.
func TestWhatANodeSaysOfItselfCountsUntilItIsRead(t *testing.T) {
	for _, path := range []string{"/dht/ring", "/dht/status", "/dht/raft", "/dht/recover"} {
		t.Run(path, func(t *testing.T) {
			simulated(t, httpapi.Limits{ValueBytes: large, LargeBytes: large}, func(t *testing.T, f *fixture) {
				f.cluster.ring.Settings.Name = strings.Repeat("n", large*2/3)
				f.cluster.says = f.cluster.ring
				var slow []*client
				for range 20 {
					slow = append(slow, f.dial(t))
					slow[len(slow)-1].get(path)
				}
				time.Sleep(time.Second)
				f.ask(t, "GET", path, "").expectLine(t, 503, "busy with other requests")
				f.ask(t, "PUT", "/db/small", "v").expect(t, 200, "")
				served := 0
				for _, c := range slow {
					if line, _ := c.reader.ReadString('\n'); strings.Contains(line, "200") {
						served++
					}
				}
				if served != 1 {
					t.Errorf("%d of 20 answers were made at once, want 1", served)
				}
				time.Sleep(11 * time.Second) // a client has to read
				if a := f.ask(t, "GET", path, ""); a.status != 200 || len(a.body) < large/2 {
					t.Errorf("after the others: got %d and %d bytes", a.status, len(a.body))
				}
			})
		})
	}
}

// A request that waits for a key keeps its head in memory.
func TestTheHeadsOfWaitingRequestsCount(t *testing.T) {
	simulated(t, httpapi.Limits{Waiting: 50}, func(t *testing.T, f *fixture) { // 200 KiB
		long := "X: " + strings.Repeat("x", 90<<10)
		for range 2 {
			f.begin(t, "GET", "/db/k", waitTenMinutes, long)
		}
		f.begin(t, "GET", "/db/k", waitTenMinutes, long).receive("GET").expectLine(t, 503, "limit of long polls")
	})
}

// putAndReadLate puts "value" by net/http, and reads the answer after 2 s.
func (f *fixture) putAndReadLate(t *testing.T, key string) *client {
	t.Helper()
	c := f.dial(t)
	c.send("PUT /db/" + key + " HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nX-By: net/http\r\n\r\nvalue")
	time.Sleep(2 * time.Second)
	c.receive("PUT").expect(t, 200, "")
	return c
}

// A deadline for reading passes when an answer stays unread for a second, and also when the node stands still
// at that moment. The next request of the connection must not suffer.
func TestAClientThatReadsAnAnswerLateIsNotTakenForGone(t *testing.T) {
	simulated(t, httpapi.Limits{}, func(t *testing.T, f *fixture) {
		c := f.putAndReadLate(t, "k")
		f.table.block = make(chan struct{})
		c.get("/db/k") // it has to wait a moment
		synctest.Wait()
		close(f.table.block)
		c.receive("GET").expect(t, 200, "value")
	})
}

// A client that has read an answer late then waits for a lock, and hangs up. It must not get the lock.
func TestAClientThatReadsAnAnswerLateMayHangUp(t *testing.T) {
	simulated(t, httpapi.Limits{}, func(t *testing.T, f *fixture) {
		c := f.putAndReadLate(t, "lock")
		c.send("PUT /db/lock HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\nIf-None-Match: *\r\n" + waitTenMinutes + "\r\n\r\n")
		synctest.Wait()
		c.Close()
		synctest.Wait()
		f.ask(t, "DELETE", "/db/lock", "").expect(t, 200, "")
		time.Sleep(time.Second)
		if v, found := f.table.get("lock"); found {
			t.Errorf("the lock went to a client that had gone: %+v", v)
		}
	})
}

// unread asks for much, and reads nothing.
func (f *fixture) unread(t *testing.T, target string) *client {
	t.Helper()
	c := f.dial(t)
	c.get(target)
	return c
}

func TestWhoDoesNotReadGoesBeforeWhoIsIdle(t *testing.T) {
	for _, target := range []string{"/ui", "/db/k"} { // by net/http, and by a fast path
		simulated(t, httpapi.Limits{Connections: 2}, func(t *testing.T, f *fixture) {
			f.table.set("k", "v", 5)
			idle := f.dial(t)
			idle.get("/db/k")
			idle.receive("GET").expect(t, 200, "v")
			unread := f.unread(t, target)
			time.Sleep(6 * time.Second)
			for range 2 { // the second time there is room
				more := f.dial(t)
				more.get("/healthz")
				more.receive("GET").expect(t, 200, "")
				more.Close()
				synctest.Wait()
			}
			unread.expectEnd()
			idle.get("/db/k")
			idle.receive("GET").expect(t, 200, "v")
		})
	}
}

// A large value takes its time on a slow line. The idle connection goes, and not the one that is at work.
func TestWhoReadsALargeValueSlowlyIsNotCutOff(t *testing.T) {
	for what, header := range map[string]string{"a fast path": "", "net/http": "X: y\r\n"} {
		t.Run("by "+what, func(t *testing.T) {
			simulated(t, httpapi.Limits{Connections: 2}, func(t *testing.T, f *fixture) {
				const size, piece = 2 << 20, 64 << 10
				f.table.set("k", strings.Repeat("v", size), 5)
				idle := f.dial(t)
				idle.get("/db/k")
				idle.receive("GET")
				reader := f.dial(t)
				reader.send("GET /db/k HTTP/1.1\r\nHost: x\r\n" + header + "\r\n")
				resp, err := http.ReadResponse(reader.reader, nil)
				if err != nil {
					t.Fatal(err)
				}
				for range 10 {
					if _, err := io.CopyN(io.Discard, resp.Body, piece); err != nil {
						t.Fatal(err)
					}
					time.Sleep(time.Second)
				}
				f.ask(t, "GET", "/healthz", "").expect(t, 200, "")
				idle.expectEnd()
				if n, err := io.Copy(io.Discard, resp.Body); n != size-10*piece || err != nil {
					t.Errorf("got %d bytes more, and %v", n, err)
				}
			})
		})
	}
}

// All connections are taken by clients who ask for what needs no token, and read nothing, or who announce a
// body and send none.
func TestAFullServerCutsStrangersOff(t *testing.T) {
	for what, request := range map[string]string{
		"read nothing":               "GET /ui HTTP/1.1\r\nHost: x\r\n\r\n",
		"read nothing of many":       strings.Repeat("GET /ui HTTP/1.1\r\nHost: x\r\n\r\n", 100),
		"read nothing of an error":   "GET /db/k HTTP/1.1\r\nHost: x\r\n\r\n",
		"announce a value":           putHead("k", 1000),
		"announce a large value":     putHead("k", 100_000),
		"announce it in strange way": "PUT /db/k HTTP/1.1\r\nHost: x\r\nX: y\r\nContent-Length: 1000\r\n\r\n",
		"announce a list":            "POST /dht/join HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n\r\n",
	} {
		t.Run("who "+what, func(t *testing.T) {
			file := newTokenFile(t, map[string]string{"web": "read:"})
			access := file.open()
			simulatedWith(t, func() httpapi.Config {
				return httpapi.Config{Access: access, Limits: httpapi.Limits{Connections: 5}}
			}, func(t *testing.T, f *fixture) {
				f.table.set("k", "v", 5)
				for range 5 {
					f.dial(t).send(request)
				}
				time.Sleep(200 * time.Millisecond)
				f.ask(t, "GET", "/db/k", "", file.of("web")).expect(t, 200, "v")
			})
		})
	}
}
