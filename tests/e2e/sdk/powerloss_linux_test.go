//go:build e2e

package sdk_test

import (
	"io"
	"net"
	"net/http"
	"testing"

	"golang.org/x/sys/unix"

	"pipelinedht/tests/harness"
)

// loseAllPackets takes the connection of a request and makes the kernel drop whatever arrives on it. To the client, the
// machine has lost its power.
func loseAllPackets(t *testing.T, w http.ResponseWriter) error {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return err
	}
	t.Cleanup(func() { conn.Close() })
	tcp := conn.(*net.TCPConn)
	if err := tcp.SetKeepAlive(false); err != nil { // a probe would be a sign of life
		return err
	}
	socket, err := tcp.File()
	if err != nil {
		return err
	}
	defer socket.Close()
	acceptNothing := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}
	return unix.SetsockoptSockFprog(int(socket.Fd()), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 1, Filter: &acceptNothing})
}

// The node's machine dies while a request waits for a lock. The request's timeout is longer than the test waits, so the
// client must detect the dead connection. JavaScript is excluded because fetch has no TCP keepalive setting.
func TestSDKLockWaitFailsOverAfterPowerLoss(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, "go python3 asyncio", nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "HANG", "200 WRITTEN", "200")
		dying := harness.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodPost {
				nodes.servers[0].Config.Handler.ServeHTTP(w, r)
				return
			}
			body, _ := io.ReadAll(r.Body)
			nodes.next("a", r, string(body))
			if err := loseAllPackets(t, w); err != nil {
				t.Error(err)
			}
		}))
		nodes.nodes[0] = dying.Listener.Addr().String()

		acquire(t, d, nodes, 3600).release(t, "")
		if got, want := nodes.methods(), requestsAfterLostGrant(d); got != want {
			t.Errorf("got the requests %s, want %s", got, want)
		}
	})
}
