package loadgen

import (
	"bufio"
	"net"
	"testing"
	"time"
)

// cannedConn is a connection that always returns the same response.
type cannedConn struct {
	net.Conn
	response string
}

func (c *cannedConn) Write(p []byte) (int, error) { return len(p), nil }

func (c *cannedConn) Read(p []byte) (int, error) { return copy(p, c.response), nil }

func (c *cannedConn) SetDeadline(time.Time) error { return nil }

func TestRequestAllocatesNothing(t *testing.T) {
	for name, keys := range map[string]Keys{"numbered": Numbered("k", 1000), "listed": listed{"a", "b"}} {
		l := Load{Reads: 0.5, ValueBytes: 100, Skew: YCSBSkew}
		c := l.newClient(Target{Keys: keys}, NewZipf(keys.Count(), l.Skew))
		nc := &cannedConn{response: "HTTP/1.1 200 OK\r\nDate: Mon, 23 Nov 2026 01:00:36 GMT\r\nContent-Length: 5\r\n\r\nhello"}
		c.conn = &conn{Conn: nc, reader: bufio.NewReader(nc), codec: c.codec}
		ctx := t.Context()
		if got := testing.AllocsPerRun(1000, func() {
			op, status, err := c.sendNext(ctx, time.Now())
			if err != nil {
				t.Fatal(err)
			}
			c.record(op, status, 1, nil)
		}); got != 0 {
			t.Errorf("%s keys: got %v allocations a request, want none", name, got)
		}
	}
}
