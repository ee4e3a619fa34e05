//go:build e2e

package auth_test

import (
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// TestUnauthenticatedFloodDoesNotLockOutClients opens 70 connections, more than the node keeps. Each requests the
// console 200 times and reads no response. A client with a token must still be served.
func TestUnauthenticatedFloodDoesNotLockOutClients(t *testing.T) {
	t.Parallel()
	tokens := harness.NewTokenFile(t)
	n := harness.StartSpec(t, harness.Spec{
		Name: "peer1", Token: tokens.ByName["admin"], Args: []string{"--tokens", tokens.Path},
		Prefix: []string{"sh", "-c", `ulimit -n 512; exec "$@"`, "sh"},
	})
	must(t, n.Put("k", "v"))
	request := strings.Repeat("GET /ui HTTP/1.1\r\nHost: x\r\nX: "+strings.Repeat("x", 5000)+"\r\n\r\n", 200)
	for range 70 {
		nc, err := net.Dial("tcp", n.Address())
		must(t, err)
		t.Cleanup(func() { nc.Close() })
		must(t, nc.(*net.TCPConn).SetReadBuffer(4<<10))                   // or the kernel would buffer much of it
		must(t, nc.SetWriteDeadline(time.Now().Add(50*time.Millisecond))) // the node stops reading
		_, _ = io.WriteString(nc, request)
	}
	awaitIdle(t, n)
	n.Close() // forces a new connection
	value, _, err := n.Get("k")
	if err != nil || value != "v" {
		t.Errorf("a client with a token: got %q, %v", value, err)
	}
}

// awaitIdle waits until a node stops using CPU. Then all its requests are blocked on their clients.
func awaitIdle(t *testing.T, n *harness.Node) {
	t.Helper()
	last, same := "", 0
	harness.Await(t, time.Minute, "the node is idle", func() error {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", n.PID()))
		must(t, err)
		used := fmt.Sprint(strings.Fields(string(stat))[13:15]) // utime and stime
		if same++; used != last {
			last, same = used, 0
		}
		const enough = 10
		if same < enough {
			return fmt.Errorf("it has used %s", used)
		}
		return nil
	})
}

// TestUnauthenticatedFloodDoesNotFillLog sends requests that any web page can make a browser send, and broken TLS
// handshakes.
func TestUnauthenticatedFloodDoesNotFillLog(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("node", 90*24*time.Hour)
	tokens := harness.NewTokenFile(t)
	for what, args := range map[string][]string{
		"with tokens": {"--tokens", tokens.Path, "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key")}, "without": nil,
	} {
		n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: args})
		before := strings.Count(n.Log(), "\n")
		anonymous := harness.NewClient(n.Address())
		t.Cleanup(anonymous.Close)
		for range 50 {
			_, _ = anonymous.Do("POST", "/dht/leave", nil, "Origin", "http://other.example")
			for _, path := range []string{"/dht/leave", "/dht/join", "/dht/forget", "/dht/recover"} { // as an <img> would
				_, _ = anonymous.Do("GET", path, nil, "Referer", "http://other.example/", "User-Agent", "Mozilla/5.0")
			}
			sendAndClose(t, n, "GET /ui HTTP/1.1\r\nHost: x\r\n\r\n")
			sendAndClose(t, n, "\x16\x03\x01\x00\x05hello")
		}
		if lines := strings.Count(n.Log(), "\n") - before; lines > 10 {
			t.Errorf("%s: 350 unauthenticated requests caused %d lines in the log", what, lines)
		}
		must(t, n.Stop())
	}
}

// sendAndClose sends text on a new connection and closes it without waiting for a response.
func sendAndClose(t *testing.T, n *harness.Node, text string) {
	t.Helper()
	nc, err := net.Dial("tcp", n.Address())
	must(t, err)
	defer nc.Close()
	fmt.Fprint(nc, text)
}
