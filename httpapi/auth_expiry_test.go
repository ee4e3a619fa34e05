package httpapi_test

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi/auth"
	goclient "pipelinedht/httpapi/client"
	"pipelinedht/httpapi/client/private"
	"pipelinedht/partition"
	"pipelinedht/partition/notify"
	_ "pipelinedht/tests/cleanenv"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/pipenet"
)

// withMTLS runs a test in simulated time, with a server that accepts the token "secret" and the certificate "web". That
// certificate expires after a minute.
func withMTLS(t *testing.T, test func(t *testing.T, ca *harness.CA, ln *pipenet.Listener)) {
	withMTLSTable(t, func(t *testing.T, ca *harness.CA, ln *pipenet.Listener, _ *fakeTable) { test(t, ca, ln) })
}

// withMTLSTable is withMTLS for a test that also needs the server's table.
func withMTLSTable(t *testing.T, test func(t *testing.T, ca *harness.CA, ln *pipenet.Listener, table *fakeTable)) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(time.Hour) // let blocked TLS close alerts time out
		ca := harness.NewCA(t)
		ca.Issue("node", time.Hour)
		ca.Issue("web", time.Minute)
		ca.Write("tokens", []byte("web certificate read: write:\nops "+hashOf("secret")+" read:\n"))
		logger := slog.New(slog.DiscardHandler)
		certificate, err := auth.OpenCertificate(ca.File("node.crt"), ca.File("node.key"), ca.File("ca.crt"), nil, logger)
		harness.Must(t, err)
		access, err := auth.OpenAccess(auth.AccessConfig{Tokens: ca.File("tokens"), Certificate: certificate, Logger: logger})
		harness.Must(t, err)

		ln := pipenet.NewListener()
		f := newFixture(setup{Access: access, Logger: logger})
		config, _ := certificate.For(nil)
		config.SessionTicketsDisabled = true // on an unbuffered pipe, a ticket would block the preface of multiplexing
		f.serve(t, tlsListener{ln, config})
		test(t, ca, ln, f.table)
	})
}

func TestExpiredConnectionIsClosedOnlyIfThatHelpsItsClient(t *testing.T) {
	const token = "Authorization: Bearer secret\r\n"
	for name, c := range map[string]struct {
		before, after string // headers of the requests before and after the expiry
		status        int
		isClosed      bool
	}{
		"curl":              {"", "User-Agent: curl\r\n", 401, true},
		"Node client":       {"", "Connection: keep-alive\r\nDHT-Cluster: *\r\n", 401, true},
		"Go client":         {"", "User-Agent: dht-go\r\n", 401, false},
		"Python client":     {"", "DHT-Cluster: *\r\n", 401, false},
		"token":             {token, token, 200, false},
		"proxy with tokens": {token, "", 401, false},
		"wrong token":       {"", "Authorization: Bearer wrong\r\n", 401, false},
	} {
		withMTLS(t, func(t *testing.T, ca *harness.CA, ln *pipenet.Listener) {
			conn := tls.Client(ln.Connect(), ca.TLS("web"))
			defer conn.NetConn().Close()
			responses := bufio.NewReader(conn)
			get := func(headers string) (*http.Response, string) {
				go fmt.Fprintf(conn, "GET /db/k HTTP/1.1\r\nHost: node\r\n%s\r\n", headers)
				resp, err := http.ReadResponse(responses, nil)
				harness.Must(t, err)
				body, err := io.ReadAll(resp.Body)
				harness.Must(t, err)
				return resp, string(body)
			}

			get(c.before)
			time.Sleep(2 * time.Minute)
			resp, body := get(c.after)

			saysExpired := strings.Contains(body, "certificate has expired")
			if resp.StatusCode != c.status || resp.Close != c.isClosed || saysExpired == strings.Contains(c.after, "Bearer") {
				t.Errorf("%s: got %d %q, closed: %t, want %d, closed: %t", name, resp.StatusCode, body, resp.Close, c.status, c.isClosed)
			}
		})
	}
}

// newMTLSClient returns a Go client with the certificate "web", whose paths are relative to a directory that it has left.
func newMTLSClient(t *testing.T, ca *harness.CA, ln *pipenet.Listener) *goclient.Client {
	t.Chdir(ca.Dir)
	t.Setenv("DHT_CA", "ca.crt")
	t.Setenv("DHT_CERT", "web.crt")
	t.Setenv("DHT_KEY", "web.key")
	c := goclient.New("localhost:1")
	t.Chdir(t.TempDir())
	private.Of(c).DialWith(func(context.Context, string, string) (net.Conn, error) {
		time.Sleep(time.Millisecond) // so that concurrent calls overlap
		return ln.Connect(), nil
	})
	return c
}

func TestGoClientFailsNoCallWhenRenewedCertificateExpires(t *testing.T) {
	withMTLS(t, func(t *testing.T, ca *harness.CA, ln *pipenet.Listener) {
		c := newMTLSClient(t, ca, ln)
		defer c.Close()
		put := func(key string) {
			if _, err := c.Put(t.Context(), key, []byte("v"), goclient.PutOptions{}); err != nil {
				t.Errorf("put %s: %v", key, err)
			}
		}
		putConcurrently := func() { // overlapping calls open the multiplexed connection
			var callers sync.WaitGroup
			for i := range 20 {
				callers.Go(func() { put(fmt.Sprint(i)) })
			}
			callers.Wait()
		}

		time.Sleep(50 * time.Second)
		putConcurrently()
		time.Sleep(time.Second)
		var waiter sync.WaitGroup
		waiter.Go(func() {
			if _, err := c.Wait(t.Context(), "awaited", 0); err != nil {
				t.Errorf("a long poll that began before the renewal: %v", err)
			}
		})
		time.Sleep(time.Second)
		ca.Issue("web", time.Hour)
		time.Sleep(20 * time.Second)

		putConcurrently()
		put("awaited")
		waiter.Wait()
	})
}

func TestGoClientKeepsExpiredConnectionForTokenWhenCAChanges(t *testing.T) {
	withMTLS(t, func(t *testing.T, ca *harness.CA, ln *pipenet.Listener) {
		c := newMTLSClient(t, ca, ln)
		defer c.Close()
		_, err := c.Get(t.Context(), "k")
		harness.Must(t, err)
		time.Sleep(70 * time.Second)
		ca.Write("ca.crt", append(ca.Read("ca.crt"), harness.NewCA(t).Read("ca.crt")...))

		if _, err := c.Get(t.Context(), "k"); !errors.Is(err, goclient.ErrNotDone) || !strings.Contains(err.Error(), "has expired") {
			t.Errorf("without a token: got %v, want an error that says that the certificate has expired", err)
		}
		c.Token = "secret"
		if _, err := c.Get(t.Context(), "k"); err != nil {
			t.Errorf("with a token: got %v, want no error", err)
		}
	})
}

func TestGoClientReadsTLSFilesEveryFiveSeconds(t *testing.T) {
	withMTLS(t, func(t *testing.T, ca *harness.CA, ln *pipenet.Listener) {
		time.Sleep(58 * time.Second)
		c := newMTLSClient(t, ca, ln)
		defer c.Close()
		ca.Issue("web", time.Hour)
		_, err := c.Get(t.Context(), "k")
		harness.Must(t, err)

		time.Sleep(4900 * time.Millisecond)
		if _, err := c.Get(t.Context(), "k"); err == nil {
			t.Error("the client has read its files again within five seconds")
		}
		time.Sleep(100 * time.Millisecond)
		_, err = c.Get(t.Context(), "k")
		harness.Must(t, err)
	})
}

// sendCheckpoints keeps the table's watch alive.
func sendCheckpoints(ctx context.Context, table *fakeTable) {
	for notify.Sleep(ctx, time.Second) {
		select {
		case table.events <- []partition.Event{{Kind: partition.EventSynced, Checkpoint: partition.Checkpoint{Cluster: 1, Timestamp: 1}}}:
		case <-ctx.Done():
		}
	}
}

func TestGoClientAwaitsLateRenewalOnlyInRunningWatchesAndLocks(t *testing.T) {
	operations := map[string]func(context.Context, *goclient.Client) error{
		"watch": func(ctx context.Context, c *goclient.Client) error {
			for _, err := range c.Watch(ctx, goclient.Watching{}) {
				if err != nil {
					return err
				}
			}
			return nil
		},
		"lock": func(ctx context.Context, c *goclient.Client) error {
			_, err := c.Lock(ctx, "taken", time.Minute)
			return err
		},
	}
	for name, operation := range operations {
		for _, c := range []struct { // the certificate expires after a minute
			start, renewal, endsFrom, endsBy time.Duration
			want                             string
		}{
			{0, 65 * time.Second, 5 * time.Minute, 5 * time.Minute, "deadline exceeded"},
			{0, 10 * time.Minute, 2 * time.Minute, 3 * time.Minute, "certificate has expired"},
			{70 * time.Second, 80 * time.Second, 0, 71 * time.Second, "certificate has expired"},
		} {
			withMTLSTable(t, func(t *testing.T, ca *harness.CA, ln *pipenet.Listener, table *fakeTable) {
				begun := time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
				defer cancel()
				go sendCheckpoints(ctx, table)
				client := newMTLSClient(t, ca, ln)
				defer client.Close()
				_, err := client.Put(ctx, "taken", []byte("v"), goclient.PutOptions{})
				harness.Must(t, err)
				defer time.AfterFunc(c.renewal, func() { ca.Issue("web", time.Hour) }).Stop()
				time.Sleep(c.start)

				err = operation(ctx, client)
				err = cmp.Or(ctx.Err(), err)

				if end := time.Since(begun); !strings.Contains(fmt.Sprint(err), c.want) || end < c.endsFrom || end > c.endsBy {
					t.Errorf("%s, %+v: got %v after %v", name, c, err, end)
				}
			})
		}
	}
}
