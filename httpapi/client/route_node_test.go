package client

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// The kernel of a frozen node still accepts connections.
func TestProbeFailsAndClosesConnectionWhenTLSHandshakeHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var open atomic.Int32
		c := New("https://a:1", "https://b:1")
		c.cluster.pool.transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			open.Add(1)
			go func() {
				io.Copy(io.Discard, far)
				open.Add(-1)
			}()
			return near, nil
		}

		alive := c.cluster.home.isAlive()
		time.Sleep(time.Minute)

		if alive || open.Load() != 0 {
			t.Errorf("alive is %t, and %d connections are open", alive, open.Load())
		}
	})
}
