package httpapi_test

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi"
)

const pinsCluster = "DHT-Cluster: *\r\n"

// bothPaths has the header lines that send a request down each path of the server.
var bothPaths = map[string]string{"fast path": "", "net/http": "X: y\r\n"}

// idle returns a connection that has had one request with these header lines.
func (f *fixture) idle(t *testing.T, headers string) *client {
	t.Helper()
	c := f.dial(t)
	c.send("GET /db/k HTTP/1.1\r\nHost: x\r\n" + headers + "\r\n")
	c.receive("GET").expect(t, 200, "")
	synctest.Wait()
	return c
}

func TestWriteThatCrossesCloseOfIdleConnectionIsRefused(t *testing.T) {
	for cause, closeIdle := range map[string]func(*testing.T, *fixture){
		"shutdown":     func(t *testing.T, f *fixture) { go f.server.Shutdown(t.Context()) },
		"eviction":     func(t *testing.T, f *fixture) { f.dial(t) },
		"idle timeout": func(*testing.T, *fixture) { time.Sleep(3 * time.Minute) },
	} {
		for path, header := range bothPaths {
			t.Run(cause+" on "+path, func(t *testing.T) {
				simulated(t, httpapi.Limits{Connections: 1}, func(t *testing.T, f *fixture) {
					c := f.idle(t, pinsCluster+header)

					closeIdle(t, f)
					time.Sleep(50 * time.Millisecond)
					c.send("PUT /db/k HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n" + header + "\r\nv")
					synctest.Wait()

					got := c.receive("PUT")
					got.expectLine(t, 503, "nothing took effect")
					got.expectHeader(t, "Retry-After", "1")
					c.expectEnd()
					if _, found := f.table.get("k"); found {
						t.Error("the refused write took effect")
					}
				})
			})
		}
	}
}

func TestDismissalSuitsItsClient(t *testing.T) {
	for headers, want := range map[string]string{
		"":          "",
		pinsCluster: "HTTP/1.1 503",
		pinsCluster + "User-Agent: Go-http-client/1.1\r\n": "",
		"User-Agent: dht-go\r\n":                           "HTTP/1.1 408",
	} {
		simulated(t, httpapi.Limits{}, func(t *testing.T, f *fixture) {
			c := f.idle(t, headers)
			go f.server.Shutdown(t.Context())

			got, err := io.ReadAll(io.LimitReader(c.reader, int64(len("HTTP/1.1 503"))))
			if string(got) != want || err != nil {
				t.Errorf("after a request with %q: got %q, %v, want %q", headers, got, err, want)
			}
		})
	}
}

func TestShutdownDoesNotWaitForDismissalToBeRead(t *testing.T) {
	simulated(t, httpapi.Limits{}, func(t *testing.T, f *fixture) {
		f.idle(t, pinsCluster)

		started := time.Now()
		err := f.server.Shutdown(t.Context())
		if took := time.Since(started); err != nil || took > time.Second {
			t.Errorf("shutdown took %v: %v", took, err)
		}
	})
}
