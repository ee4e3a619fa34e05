package client

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi/frame"
	"pipelinedht/httpapi/record"
)

// tlsNode is a fake node that requires TLS and a token.
type tlsNode struct {
	config      *tls.Config
	offersMux   bool
	muxRequests atomic.Int32
}

const tlsNodeToken = "secret"

func (n *tlsNode) dial(context.Context, string, string) (net.Conn, error) {
	near, far := net.Pipe()
	go func() {
		defer far.Close()
		conn := tls.Server(far, n.config)
		in := bufio.NewReader(conn)
		if start, _ := in.Peek(len(frame.Preface)); string(start) == frame.Preface {
			n.serveMux(conn)
		} else {
			n.serveHTTP(conn, in)
		}
	}()
	return near, nil
}

func (n *tlsNode) serveMux(conn net.Conn) {
	io.WriteString(conn, frame.Preface)
	frames := frame.NewReader(conn)
	for {
		f, err := frames.Next()
		if err != nil || !strings.Contains(f.Head, "Bearer "+tlsNodeToken) {
			return
		}
		n.muxRequests.Add(1)
		conn.Write(frame.Append(nil, frame.Response, f.ID, []byte("200\nETag:\"7\"\n"), nil))
	}
}

// serveHTTP sends the end of each chunked body late, so that a client that stops reading early loses its connection.
func (n *tlsNode) serveHTTP(conn net.Conn, in *bufio.Reader) {
	const body = `{"status":200}` + "\n"
	for {
		r, err := http.ReadRequest(in)
		if err != nil || r.Header.Get("Authorization") != "Bearer "+tlsNodeToken {
			return
		}
		io.Copy(io.Discard, r.Body)
		time.Sleep(time.Millisecond)

		header := "ETag: \"7\"\r\nTransfer-Encoding: chunked\r\n"
		if n.offersMux && r.Header.Get("Connection") == frame.Option {
			header += frame.Announcement + ": true\r\n"
		}
		fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\n%s\r\n%x\r\n%s\r\n", header, len(body), body)
		time.Sleep(time.Millisecond)
		io.WriteString(conn, "0\r\n\r\n")
	}
}

// getPutAndBatch makes one call of each kind, and then cancels their context, as a request handler would.
func getPutAndBatch(ctx context.Context, c *Client, key string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	_, getErr := c.Get(ctx, key)
	_, putErr := c.Put(ctx, key, []byte("v"), PutOptions{})
	err := errors.Join(getErr, putErr)
	for _, batchErr := range c.Batch(ctx, slices.Values([]record.Operation{keyOperation("delete", key)})) {
		err = errors.Join(err, batchErr)
	}
	return err
}

func TestBusyTLSClientOpensNoConnectionsOnceWarm(t *testing.T) {
	const callers = 32

	// The server only provides a certificate for example.com. The test's connections are in-memory pipes.
	server := httptest.NewTLSServer(nil)
	server.Close()
	roots := x509.NewCertPool()
	roots.AddCert(server.Certificate())
	config := &tls.Config{Certificates: server.TLS.Certificates, SessionTicketsDisabled: true}

	for _, offersMux := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			defer time.Sleep(time.Minute) // let blocked TLS close alerts time out
			node := &tlsNode{config: config, offersMux: offersMux}
			c := New("https://example.com:1")
			defer c.Close()
			c.Token = tlsNodeToken
			p := c.cluster.pool
			p.transport.TLSClientConfig.RootCAs = roots
			p.transport.DialContext = p.counted(node.dial)

			runRounds := func(rounds int) {
				for range rounds {
					var running sync.WaitGroup
					for i := range callers {
						running.Go(func() {
							if err := getPutAndBatch(t.Context(), c, fmt.Sprint(i)); err != nil {
								t.Error(err)
							}
						})
					}
					running.Wait()
					time.Sleep(probeAfter / 2)
				}
			}

			runRounds(2)
			warm := p.dials.Load()
			runRounds(10)

			if opened := p.dials.Load() - warm; opened != 0 {
				t.Errorf("multiplexing %t: opened %d connections after the warm-up, want 0", offersMux, opened)
			}
			if got := node.muxRequests.Load(); (got > 0) != offersMux {
				t.Errorf("multiplexing %t: the node got %d multiplexed requests", offersMux, got)
			}
		})
	}
}
