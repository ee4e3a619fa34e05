//go:build e2e

package limits_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"

	"pipelinedht/httpapi/client"
	"pipelinedht/tests/harness"
)

// crowd is a number of clients that each repeat the same kind of call.
type crowd struct {
	name    string
	size    int
	prepare func(*stage) call // stores the values that the calls need
	fills   string            // for clients that only wait, the limit towards which each counts

	isSlow    bool // the clients read slowBytesPerSecond, so the node may disconnect them
	isShared  bool // the clients share the connections of a Go client
	isPassive bool // a call lasts until the load ends
	mayFail   bool // the load exceeds the limit on connections, so clients may be disconnected or locked out
}

type call func(*caller) error

const slowBytesPerSecond = 300_000

func slowly(c crowd) crowd {
	c.name += ", read slowly"
	c.isSlow = true
	return c
}

// caller is one client of a crowd, with a connection of its own.
type caller struct {
	stage  *stage
	ctx    context.Context
	id     int
	node   *harness.Node
	isSlow bool

	conn net.Conn // nil before the first call, and after an error
	in   *bufio.Reader
}

func (c *caller) connect() error {
	conn, err := c.stage.dial(c.ctx, "tcp", c.node.Address())
	if err != nil {
		return err
	}
	context.AfterFunc(c.ctx, func() { conn.Close() })

	c.conn, c.in = conn, bufio.NewReader(conn)
	if c.isSlow {
		socket := conn
		if wrapper, ok := conn.(interface{ NetConn() net.Conn }); ok {
			socket = wrapper.NetConn()
		}
		c.in = bufio.NewReader(&slowReader{Reader: conn, bytesPerSecond: slowBytesPerSecond})
		return socket.(*net.TCPConn).SetReadBuffer(64 << 10)
	}
	return nil
}

func (c *caller) disconnect() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}

// do sends a request, and passes the body of a successful response to check. start is the request line up to the
// protocol, and headers are whole lines.
func (c *caller) do(start, headers, body string, check func(io.Reader) error) (err error) {
	defer func() {
		if err != nil && !errors.Is(err, errRejected) {
			c.disconnect()
		}
	}()
	if c.conn == nil {
		if err := c.connect(); err != nil {
			return err
		}
	}

	if c.stage.token != "" {
		headers += "Authorization: Bearer " + c.stage.token + "\r\n"
	}
	head := fmt.Sprintf("%s HTTP/1.1\r\nHost: localhost\r\n%sContent-Length: %d\r\n\r\n", start, headers, len(body))
	if _, err := io.Copy(c.conn, io.MultiReader(strings.NewReader(head), io.LimitReader(strings.NewReader(body), int64(len(body))))); err != nil {
		return err
	}
	resp, err := http.ReadResponse(c.in, nil)
	if err != nil {
		return err
	}
	if resp.Close {
		defer c.disconnect()
	}

	if resp.StatusCode == http.StatusOK {
		return check(resp.Body)
	}
	text, err := io.ReadAll(resp.Body)
	switch {
	case err != nil:
		return err
	case resp.StatusCode == http.StatusServiceUnavailable:
		return fmt.Errorf("%w: %.200s", errRejected, bytes.TrimSpace(text))
	}
	return fmt.Errorf("%s: got %d %.300s", start, resp.StatusCode, text)
}

func discard(body io.Reader) error {
	_, err := io.Copy(io.Discard, body)
	return err
}

// script is the lines of a batch or transaction, and the value that each result must have.
type script struct {
	text   strings.Builder
	values []string // empty for a put
}

func (s *script) get(key, value string) {
	fmt.Fprintf(&s.text, `{"op":"get","key":%q}`+"\n", key)
	s.values = append(s.values, value)
}

func (s *script) put(key, value string) {
	fmt.Fprintf(&s.text, `{"key":%q,"value":"%s"}`+"\n", key, value)
	s.values = append(s.values, "")
}

func (s *script) check(body io.Reader) (rejection error) {
	lines := bufio.NewReaderSize(body, pageBytes+1000)
	for i, want := range s.values {
		line, err := lines.ReadSlice('\n')
		_, value, _ := bytes.Cut(line, []byte(`"value":"`))
		value, _, _ = bytes.Cut(value, []byte(`"`))
		switch {
		case err != nil:
			return err
		case bytes.HasPrefix(line, []byte(`{"status":503`)):
			rejection = fmt.Errorf("%w: %.200s", errRejected, bytes.TrimSpace(line))
		case !bytes.HasPrefix(line, []byte(`{"status":200`)) || string(value) != want:
			return wrongAnswer{fmt.Errorf("result %d is %.300s, want the value %.20q", i+1, line, want)}
		}
	}
	if err := discard(lines); err != nil {
		return err
	}
	return rejection
}

// scripted returns a crowd whose clients each post the script that write returns for their number.
func scripted(name string, size int, target string, write func(s *stage, id int, lines *script)) crowd {
	return crowd{name: name, size: size, prepare: func(s *stage) call {
		scripts := make([]script, size)
		for id := range scripts {
			write(s, id, &scripts[id])
		}
		return func(c *caller) error {
			lines := &scripts[c.id]
			return c.do("POST "+target, "Content-Type: application/x-ndjson\r\n", lines.text.String(), lines.check)
		}
	}}
}

// writeGets returns a function that adds gets of the same count values to each script.
func writeGets(count, valueBytes int) func(*stage, int, *script) {
	var keys []string
	return func(s *stage, id int, lines *script) {
		if id == 0 {
			keys = s.store(count, valueBytes)
		}
		for _, key := range keys {
			lines.get(key, s.stored[key])
		}
	}
}

// writePuts returns a function that adds puts of the client's own keys to its script.
func writePuts(prefix string, count, valueBytes int) func(*stage, int, *script) {
	return func(_ *stage, id int, lines *script) {
		values := randomText(id, count*valueBytes)
		for i := range count {
			lines.put(fmt.Sprint(prefix, id, "/", i), values[i*valueBytes:][:valueBytes])
		}
	}
}

func getBatches(size, count, valueBytes int) crowd {
	return scripted("batches of gets", size, "/db", writeGets(count, valueBytes))
}

func putBatches(size, count, valueBytes int) crowd {
	return scripted("batches of puts", size, "/db", writePuts("batch/", count, valueBytes))
}

func mixedBatches(size, count, valueBytes int) crowd {
	writeGets, writePut := writeGets(count, valueBytes), writePuts("mixed/", 1, tinyBytes)
	return scripted("batches of gets and a put", size, "/db", func(s *stage, id int, lines *script) {
		writeGets(s, id, lines)
		writePut(s, id, lines)
	})
}

func getTransactions(size, count, valueBytes int) crowd {
	return scripted("transactions of gets", size, harness.AtomicPath, writeGets(count, valueBytes))
}

func putTransactions(size, count, valueBytes int) crowd {
	return scripted("transactions of puts", size, harness.AtomicPath, writePuts("transaction/", count, valueBytes))
}

func hotTransactions(size, count, valueBytes int) crowd {
	write := writePuts("transaction/", count, valueBytes)
	return scripted("transactions on a hot key", size, harness.AtomicPath, func(s *stage, id int, lines *script) {
		write(s, id, lines)
		lines.put("hot", "sold")
	})
}

// lockingTransactions read values of their own, and put a key, so that they lock the values without conflicts.
func lockingTransactions(size, count, valueBytes int) crowd {
	var keys []string
	return scripted("transactions of gets and a put", size, harness.AtomicPath, func(s *stage, id int, lines *script) {
		if id == 0 {
			keys = s.store(size*count, valueBytes)
		}
		lines.put(fmt.Sprint("locking/", id), "done")
		for _, key := range keys[id*count:][:count] {
			lines.get(key, s.stored[key])
		}
	})
}

// expectation is an io.Writer that accepts only the rest of a value.
type expectation struct{ rest string }

func (e *expectation) Write(p []byte) (int, error) {
	if len(p) > len(e.rest) || string(p) != e.rest[:len(p)] {
		return 0, wrongAnswer{errors.New("got another value")}
	}
	e.rest = e.rest[len(p):]
	return len(p), nil
}

func gets(size, valueBytes int) crowd {
	return crowd{name: "gets", size: size, prepare: func(s *stage) call {
		keys := s.store(min(size, 2+1_000_000/valueBytes), valueBytes)
		return func(c *caller) error {
			key := keys[c.id%len(keys)]
			return c.do("GET /db/"+key, "", "", func(body io.Reader) error {
				want := &expectation{s.stored[key]}
				_, err := io.Copy(want, body)
				if err == nil && want.rest != "" {
					return wrongAnswer{fmt.Errorf("the last %d bytes of the value are missing", len(want.rest))}
				}
				return err
			})
		}
	}}
}

func puts(size, valueBytes int) crowd {
	return crowd{name: "puts", size: size, prepare: func(*stage) call {
		value := randomText(0, valueBytes)
		return func(c *caller) error {
			return c.do(fmt.Sprint("PUT /db/put/", valueBytes, "/", c.id), "", value, discard)
		}
	}}
}

// idleAfterPut opens connections, which each put a value before the load begins, and then stay idle.
func idleAfterPut(size, valueBytes int) crowd {
	return crowd{name: "idle connections", prepare: func(s *stage) call {
		put := puts(size, valueBytes).prepare(s)
		must(s.t, harness.EachKey(s.keys("idle", size), 8, func(id int, _ string) error {
			return put(&caller{stage: s, ctx: s.t.Context(), id: id, node: s.target})
		}))
		return nil
	}, isPassive: true}
}

// goPuts share one Go client, which multiplexes their calls.
func goPuts(size, valueBytes int) crowd {
	return crowd{name: "puts from Go", size: size, isShared: true, prepare: func(s *stage) call {
		value := []byte(randomText(0, valueBytes))
		shared := client.New(s.scheme + "://" + s.target.Address())
		shared.Token = s.token
		s.t.Cleanup(shared.Close)
		return func(c *caller) error {
			_, err := shared.Put(c.ctx, fmt.Sprint("go/", c.id), value, client.PutOptions{})
			if errors.Is(err, client.ErrNotDone) {
				return errRejected
			}
			return err
		}
	}}
}

// stalled returns a crowd whose clients each send one request, and do not read the body of its response.
func stalled(limit string, size int, start, headers string) crowd {
	return crowd{name: limit, fills: limit, size: size, isPassive: true, prepare: func(*stage) call {
		return func(c *caller) error {
			return c.do(start, headers, "", func(io.Reader) error {
				<-c.ctx.Done()
				return nil
			})
		}
	}}
}

func watches(size int) crowd {
	return stalled("watches", size, "GET /db?watch&values&since=now&prefix=go/1", "")
}

func longPolls(size int) crowd {
	return stalled("long_polls", size, "GET /db/none", "Prefer: wait=600\r\n")
}

func listings(size int) crowd {
	return crowd{name: "listings", size: size, prepare: func(s *stage) call {
		s.store(2000, 1000)
		return func(c *caller) error { return c.do("GET /db?values&prefix=stored/1000/", "", "", discard) }
	}}
}
