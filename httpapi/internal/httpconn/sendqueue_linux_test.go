package httpconn

import (
	"net"
	"testing"
	"time"
)

func TestBytesMovedExcludesKernelSendQueue(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0") // it accepts nothing, so nothing is read
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	nc, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	c := &clientConn{Conn: nc}

	piece := make([]byte, 64<<10)
	written := int64(0)
	for deadline := time.Now().Add(time.Minute); c.BytesMoved() >= written; {
		nc.SetWriteDeadline(deadline)
		n, err := c.Write(piece)
		if err != nil {
			t.Fatalf("all %d bytes count as moved, although the socket is full: %v", written, err)
		}
		written += int64(n)
	}
}
