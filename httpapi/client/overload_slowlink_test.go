package client_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
	"pipelinedht/partition"
	"pipelinedht/partition/notify"
)

// slowLink is a cluster of fake nodes whose requests share one link. Like a tunnel, it accepts a whole request at once.
type slowLink struct {
	rate int // bytes per second
	// serve, if not nil, replaces the response to the nth request for keys, counted from 1, by returning true.
	serve func(n int32, w http.ResponseWriter, r *http.Request) bool

	requests  atomic.Int32 // for keys
	transfers atomic.Int32 // in progress
	frozen    sync.Map     // set of addresses
}

// client returns a Client that has the addresses of this many nodes.
func (l *slowLink) client(t *testing.T, nodes int) *client.Client {
	network, _ := networks.Load(t)
	var addresses []string
	for range nodes {
		addresses = append(addresses, network.(*client.PipeNetwork).Serve(l))
	}
	return newClient(t, addresses[0], addresses[1:]...)
}

// carry waits until the link has transferred this many bytes of r. It returns false if the client gives up first.
func (l *slowLink) carry(r *http.Request, bytes int) bool {
	l.transfers.Add(1)
	defer l.transfers.Add(-1)
	for ; bytes > 0; bytes -= l.rate / 10 / int(l.transfers.Load()) {
		if !notify.Sleep(r.Context(), time.Second/10) {
			return false
		}
	}
	return true
}

func (l *slowLink) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var lines []int // lengths
	for in := bufio.NewReader(r.Body); ; {
		line, _ := in.ReadBytes('\n')
		if len(line) == 0 {
			break
		}
		lines = append(lines, len(line))
	}
	if _, isFrozen := l.frozen.Load(r.Host); isFrozen {
		hang(r)
	}

	w.Header().Set("DHT-Cluster", "c")
	w.Header().Set("DHT-Served-By", "a")
	w.Header().Set("ETag", `"7"`)
	if r.Method == http.MethodGet {
		fmt.Fprintf(w, `{"cluster":"c","level":%d,"microseconds":%d}`, partition.NewestLevel, time.Now().UnixMicro()) // also for /dht/clock
		return
	}
	if n := l.requests.Add(1); l.serve != nil && l.serve(n, w, r) {
		return
	}
	for _, bytes := range lines {
		if l.carry(r, bytes) {
			io.WriteString(w, `{"status":200}`+"\n")
			http.NewResponseController(w).Flush()
		}
	}
}

// hang never responds to r.
func hang(r *http.Request) {
	<-r.Context().Done()
	panic(http.ErrAbortHandler)
}

func hangOnce(n int32, _ http.ResponseWriter, r *http.Request) bool {
	if n == 1 {
		hang(r)
	}
	return false
}

// restoreValues restores values of these sizes, and returns how long that took, and its error.
func restoreValues(t *testing.T, c *client.Client, opts client.Restoring, sizes ...int) (time.Duration, error) {
	t.Helper()
	lines := `{"event":"backup","format":1,"partitions":1,"time":"2026-12-23T16:40:00Z"}` + "\n" +
		`{"event":"snapshot","partition":0,"time":"2026-12-23T16:40:00Z"}` + "\n"
	for i, size := range sizes {
		lines += fmt.Sprintf(`{"key":"k%d","value":"%s","etag":"7"}`+"\n", i, strings.Repeat("v", size))
	}
	b, err := client.OpenBackup(backupFileOf(t, []byte(lines), len(sizes)))
	mustSucceed(t, err)

	start := time.Now()
	for a, err := range c.Restore(t.Context(), b, opts) {
		if err != nil {
			return time.Since(start), err
		}
		if a.Status != http.StatusOK {
			t.Errorf("got %+v, want the status 200", a)
		}
	}
	return time.Since(start), nil
}

const slowRate = 27_000 // bytes per second; just above a node's minimum

func TestRestoreSendsLargeValueOnceOverSlowLink(t *testing.T) {
	for _, sizes := range [][]int{{1 << 20}, {10, 1 << 20}} { // the small value's result comes during the upload
		simulated(t, func(t *testing.T) {
			link := &slowLink{rate: slowRate}

			_, err := restoreValues(t, link.client(t, 2), client.Restoring{}, sizes...)

			if err != nil || link.requests.Load() != 1 {
				t.Errorf("%v: got %v after %d requests, want success after one", sizes, err, link.requests.Load())
			}
		})
	}
}

func TestDryRunReadsLargeValueOnceOverSlowLink(t *testing.T) {
	simulated(t, func(t *testing.T) {
		link := &slowLink{serve: func(_ int32, w http.ResponseWriter, r *http.Request) bool {
			io.WriteString(w, `{"status":200,"etag":"1","value":"`)
			for i := 0; i < 40 && notify.Sleep(r.Context(), time.Second); i++ {
				io.WriteString(w, strings.Repeat("v", slowRate))
			}
			io.WriteString(w, `"}`+"\n")
			return true
		}}

		_, err := restoreValues(t, link.client(t, 1), client.Restoring{DryRun: true}, 10)

		if err != nil || link.requests.Load() != 1 {
			t.Errorf("got %v after %d requests, want success after one", err, link.requests.Load())
		}
	})
}

func TestRestoreOfLargeValueGetsPastFrozenNodeAndDeadConnection(t *testing.T) {
	// A restore returns only after the deadline of the batch that it abandoned at the frozen node.
	for isFrozen, limit := range map[bool]time.Duration{true: 12 * time.Second, false: time.Minute} {
		simulated(t, func(t *testing.T) {
			link := &slowLink{rate: 1 << 30}
			link.serve = func(n int32, w http.ResponseWriter, r *http.Request) bool {
				if n == 1 && isFrozen {
					link.frozen.Store(r.Host, true)
				}
				return hangOnce(n, w, r)
			}

			if took, err := restoreValues(t, link.client(t, 2), client.Restoring{}, 1<<20); err != nil || took > limit {
				t.Errorf("frozen: %t: got %v after %v, want success within %v", isFrozen, err, took, limit)
			}
		})
	}
}

func TestRestoreRetriesUploadThatWasTooSlowUntilRetryFor(t *testing.T) {
	const retryFor = 10 * time.Minute
	for name, reject := range map[string]func(http.ResponseWriter){
		"status": func(w http.ResponseWriter) {
			w.Header().Set(errcode.Header, errcode.TooSlow)
			w.WriteHeader(http.StatusRequestTimeout)
		},
		"last line": func(w http.ResponseWriter) { io.WriteString(w, `{"status":408,"ended":true,"code":"too_slow"}`+"\n") },
		"no code":   func(w http.ResponseWriter) { w.WriteHeader(http.StatusRequestTimeout) },
	} {
		for _, outage := range []time.Duration{12 * time.Second, time.Hour} {
			simulated(t, func(t *testing.T) {
				end := time.Now().Add(outage)
				link := &slowLink{rate: 1 << 30, serve: func(_ int32, w http.ResponseWriter, _ *http.Request) bool {
					isSlow := time.Now().Before(end)
					if isSlow {
						time.Sleep(10 * time.Second)
						reject(w)
					}
					return isSlow
				}}

				took, err := restoreValues(t, link.client(t, 1), client.Restoring{RetryFor: retryFor}, 10)

				hasGivenUp := err != nil && strings.Contains(err.Error(), "too slow") && took.Truncate(time.Minute) == retryFor
				if (outage < retryFor && err != nil) || (outage > retryFor && !hasGivenUp) {
					t.Errorf("%s, outage of %v: got %v after %v", name, outage, err, took)
				}
			})
		}
	}
}

func putIfAbsent(t *testing.T, c *client.Client, size int, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	_, err := c.Put(ctx, "k", make([]byte, size), client.PutOptions{IfAbsent: true})
	return err
}

func TestLargePlainPutOutlastsAMinuteAtResponsiveNode(t *testing.T) {
	simulated(t, func(t *testing.T) {
		link := &slowLink{rate: 30_000}

		_, err := link.client(t, 2).Put(t.Context(), "k", make([]byte, 4<<20), client.PutOptions{})

		mustSucceed(t, err)
	})
}

func TestLargeWriteIsSentOnceOverSlowLink(t *testing.T) {
	for _, c := range []struct{ nodes, size int }{{1, 900_000}, {2, 900_000}, {2, 2 << 20}} {
		simulated(t, func(t *testing.T) {
			link := &slowLink{rate: 30_000}

			err := putIfAbsent(t, link.client(t, c.nodes), c.size, time.Hour)

			if err != nil || link.requests.Load() != 1 {
				t.Errorf("%+v: got %v after %d requests, want success after one", c, err, link.requests.Load())
			}
		})
	}
}

func TestHedgeDelayGrowsWithSizeUpToHalfOfDeadline(t *testing.T) {
	for size, want := range map[int]time.Duration{
		64 << 10: time.Second, 96 << 10: 2250 * time.Millisecond, 320 << 10: 11 * time.Second, 900_000: 20 * time.Second,
	} {
		simulated(t, func(t *testing.T) {
			link := &slowLink{rate: 1 << 30, serve: hangOnce}
			start := time.Now()

			err := putIfAbsent(t, link.client(t, 1), size, 40*time.Second)

			if got := time.Since(start); err != nil || (got-want).Abs() > time.Second/5 {
				t.Errorf("%d bytes: got %v after %v, want success after %v", size, err, got, want)
			}
		})
	}
}

func TestHedgeOfDeadConnectionFinishesSlowUpload(t *testing.T) {
	simulated(t, func(t *testing.T) {
		link := &slowLink{rate: 30_000, serve: hangOnce}

		err := putIfAbsent(t, link.client(t, 1), 900_000, time.Hour)

		if err != nil || link.requests.Load() != 2 {
			t.Errorf("got %v after %d requests, want success after two", err, link.requests.Load())
		}
	})
}

// A plain put cannot move to another node, but its caller need not wait out an upload that has stopped.
func TestLargePutAtFrozenNodeIsUnknownAfterAMinute(t *testing.T) {
	simulated(t, func(t *testing.T) {
		link := &slowLink{}
		link.serve = func(n int32, w http.ResponseWriter, r *http.Request) bool {
			link.frozen.Store(r.Host, true)
			return hangOnce(n, w, r)
		}
		start := time.Now()

		_, err := link.client(t, 2).Put(t.Context(), "k", make([]byte, 8<<20), client.PutOptions{})

		if took := time.Since(start); !errors.Is(err, client.ErrUnknown) || took.Round(10*time.Second) != time.Minute {
			t.Errorf("got %v after %v, want ErrUnknown after a minute", err, took)
		}
	})
}
