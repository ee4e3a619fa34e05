package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

func TestReadModifyWriteChecksVersionOfEveryKeyItRead(t *testing.T) {
	var got []string
	c := fakeRingClient(t, 14, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		for line := range bytes.Lines(body) {
			o, err := record.ParseOperation(line)
			if err != nil {
				t.Error(err)
			}
			if r.URL.Query().Has("atomic") {
				got = append(got, fmt.Sprintf("%s %s if %s", o.Op, o.Key, o.IfMatch))
			}
			io.WriteString(w, `{"status":200,"value":"v","etag":"7"}`+"\n")
		}
	})
	err := c.Update(t.Context(), []string{"a", "b"}, func(*client.Values) ([]record.Operation, error) {
		return []record.Operation{{Op: "delete", Key: "a"}}, nil
	})
	want := []string{`delete a if "7"`, `check b if "7"`}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got the transaction %q, %v, want %q", got, err, want)
	}
}

// clientOfVersionedKey returns a Client whose node stores the version of one key, and takes a millisecond to respond.
func clientOfVersionedKey(t *testing.T) *client.Client { return fakeRingClient(t, 14, versionedKey()) }

func versionedKey() http.HandlerFunc {
	var mu sync.Mutex
	version := 1
	return func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		o, _ := record.ParseOperation(body)
		time.Sleep(time.Millisecond)
		mu.Lock()
		defer mu.Unlock()

		w.Header().Set("Content-Type", "application/x-ndjson")
		if o.IfMatch != "" && o.IfMatch != fmt.Sprintf(`"%d"`, version) {
			w.WriteHeader(http.StatusPreconditionFailed)
			fmt.Fprintf(w, `{"status":412,"line":1,"key":"k","etag":"%d"}`+"\n", version)
			return
		}
		if o.Op == "delete" {
			version++
		}
		fmt.Fprintf(w, `{"status":200,"key":"k","value":"v","etag":"%d"}`+"\n", version)
	}
}

// updateKey runs an Update of the key "k" that returns changes. It calls during with the number of each attempt.
func updateKey(t *testing.T, c *client.Client, during func(attempt int), changes ...client.Op) {
	attempt := 0
	mustSucceed(t, c.Update(t.Context(), []string{"k"}, func(*client.Values) ([]client.Op, error) {
		attempt++
		during(attempt)
		return changes, nil
	}))
}

var deleteKey = client.Op{Op: "delete", Key: "k"}

func TestBacklogOfUpdatesTakesTwoAttemptsEach(t *testing.T) {
	simulated(t, func(t *testing.T) {
		const updates = 50
		c := clientOfVersionedKey(t)

		var attempts atomic.Int32
		var callers sync.WaitGroup
		for range updates {
			callers.Go(func() { updateKey(t, c, func(int) { attempts.Add(1) }, deleteKey) })
		}
		callers.Wait()

		if got := attempts.Load(); got > 2*updates+updates/10 { // a retry may still overlap a first attempt
			t.Errorf("%d updates took %d attempts", updates, got)
		}
	})
}

func TestRetriesOfUpdatesOverlapIfTheyAreSlowOrOnlyRead(t *testing.T) {
	for work, changes := range map[time.Duration][]client.Op{time.Second: {deleteKey}, 50 * time.Millisecond: nil} {
		simulated(t, func(t *testing.T) {
			c := clientOfVersionedKey(t)
			var retries atomic.Int32
			during := func(attempt int) {
				if attempt == 2 {
					retries.Add(1)
				}
				time.Sleep(work)
				if attempt == 2 && retries.Load() != 2 {
					t.Errorf("a retry of %v with %d changes has held up the other retry", work, len(changes))
				}
			}

			var callers sync.WaitGroup
			for range 2 {
				callers.Go(func() { updateKey(t, c, during, changes...) })
			}
			time.Sleep(work / 2)
			updateKey(t, c, func(int) {}, deleteKey)
			callers.Wait()
		})
	}
}

// contend runs a function in several goroutines for some time, and returns the duration of its slowest call.
func contend(workers int, d time.Duration, update func()) time.Duration {
	slowest := make([]time.Duration, workers)
	end := time.Now().Add(d)
	var callers sync.WaitGroup
	for i := range workers {
		callers.Go(func() {
			for start := time.Now(); start.Before(end); start = time.Now() {
				update()
				slowest[i] = max(slowest[i], time.Since(start))
			}
		})
	}
	callers.Wait()
	return slices.Max(slowest)
}

func TestNewUpdatesDoNotStarveThoseThatRetry(t *testing.T) {
	simulated(t, func(t *testing.T) {
		const workers, attempt = 8, 22 * time.Millisecond
		c := clientOfVersionedKey(t)
		work := func(int) { time.Sleep(20 * time.Millisecond) }

		slowest := contend(workers, 2*time.Second, func() { updateKey(t, c, work, deleteKey) })

		if limit := 2 * workers * attempt; slowest > limit {
			t.Errorf("the slowest update took %v, want at most %v", slowest, limit)
		}
	})
}

func TestUpdateKeepsItsTurnAfterAnotherConflict(t *testing.T) {
	simulated(t, func(t *testing.T) {
		c := clientOfVersionedKey(t)
		var later sync.WaitGroup
		var isDone atomic.Bool

		updateKey(t, c, func(attempt int) {
			if attempt == 2 {
				later.Go(func() {
					updateKey(t, c, func(int) {}, deleteKey)
					isDone.Store(true)
				})
			}
			if attempt <= 2 {
				_, err := c.Atomic(t.Context(), []client.Op{deleteKey})
				mustSucceed(t, err)
			}
			time.Sleep(20 * time.Millisecond)
			if isDone.Load() {
				t.Errorf("a later update has overtaken attempt %d", attempt)
			}
		}, deleteKey)
		later.Wait()
	})
}

func TestUpdatePausesOnlyBrieflyWhileOthersWaitForItsTurn(t *testing.T) {
	simulated(t, func(t *testing.T) {
		c := clientOfVersionedKey(t)
		var later sync.WaitGroup
		var took time.Duration

		updateKey(t, c, func(attempt int) {
			if attempt == 2 {
				later.Go(func() { took = contend(1, time.Millisecond, func() { updateKey(t, c, func(int) {}, deleteKey) }) })
			}
			if attempt <= 9 {
				_, err := c.Atomic(t.Context(), []client.Op{deleteKey})
				mustSucceed(t, err)
			}
		}, deleteKey)
		later.Wait()

		if took > 120*time.Millisecond {
			t.Errorf("the later update took %v", took)
		}
	})
}

func TestSlowUpdatesDoNotHoldUpQuickOnes(t *testing.T) {
	simulated(t, func(t *testing.T) {
		c := clientOfVersionedKey(t)
		var slow sync.WaitGroup
		for range 5 {
			slow.Go(func() { updateKey(t, c, func(int) { time.Sleep(time.Second) }, deleteKey) })
		}
		time.Sleep(1100 * time.Millisecond)

		if took := contend(1, time.Millisecond, func() { updateKey(t, c, func(int) {}, deleteKey) }); took > 10*time.Millisecond {
			t.Errorf("a quick update took %v beside slow ones", took)
		}
		slow.Wait()
	})
}

func TestUpdateInsideUpdateOfSameKeyWaitsOnlyForTheTurnToExpire(t *testing.T) {
	for timeout, want := range map[time.Duration]error{time.Second: nil, 50 * time.Millisecond: client.ErrNotDone} {
		simulated(t, func(t *testing.T) {
			c := clientOfVersionedKey(t)
			updateKey(t, c, func(attempt int) {
				if attempt == 1 {
					updateKey(t, c, func(int) {}, deleteKey)
				}
				if attempt != 2 {
					return
				}

				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				err := c.Update(ctx, []string{"k"}, func(*client.Values) ([]client.Op, error) { return []client.Op{deleteKey}, nil })
				if !errors.Is(err, want) {
					t.Errorf("with a timeout of %v, the inner update returned %v, want %v", timeout, err, want)
				}
			}, deleteKey)
		})
	}
}

func TestBacklogOfSlowUpdatesDoesNotRetryAllAtOnce(t *testing.T) {
	simulated(t, func(t *testing.T) {
		const updates = 30
		c := clientOfVersionedKey(t)

		var attempts atomic.Int32
		work := func(int) {
			attempts.Add(1)
			time.Sleep(400 * time.Millisecond)
		}
		var callers sync.WaitGroup
		for range updates {
			callers.Go(func() { updateKey(t, c, work, deleteKey) })
		}
		callers.Wait()

		if got := attempts.Load(); got > 4*updates {
			t.Errorf("%d slow updates took %d attempts", updates, got)
		}
	})
}

// Each client has its own turns, so an Update mostly conflicts with other clients until its turn expires.
func TestBacklogsOfManyClientsDoNotRetryAllAtOnce(t *testing.T) {
	simulated(t, func(t *testing.T) {
		const clients, updatesEach = 12, 20
		node := versionedKey()

		var attempts atomic.Int32
		work := func(int) {
			attempts.Add(1)
			time.Sleep(40 * time.Millisecond)
		}
		var callers sync.WaitGroup
		for range clients {
			c := fakeRingClient(t, 14, node)
			for range updatesEach {
				callers.Go(func() { updateKey(t, c, work, deleteKey) })
			}
		}
		callers.Wait()

		if got := attempts.Load() / (clients * updatesEach); got > clients {
			t.Errorf("an update took %d attempts on average, want at most one for each of the %d clients", got, clients)
		}
	})
}

func TestUpdateFailsIfFunctionReadsUnlistedKey(t *testing.T) {
	c := idempotentNodeClient(t, func(w http.ResponseWriter, request int32) {
		if request > 1 {
			t.Error("got a request after the read, want none")
		}
		io.WriteString(w, `{"status":200,"value":"v","etag":"7"}`+"\n")
	})
	err := c.Update(t.Context(), []string{"a"}, func(values *client.Values) ([]client.Op, error) {
		return []client.Op{client.OpPut("balance", append(values.Get("balance").Bytes, '1'), client.PutOptions{})}, nil
	})
	if !errors.Is(err, client.ErrNotDone) || !strings.Contains(err.Error(), `"balance"`) {
		t.Errorf("got %v, want ErrNotDone that names the key", err)
	}
}

func TestUpdateSendsPutOnlyForOnePutOfItsOnlyKey(t *testing.T) {
	put := func(key, mediaType string) client.Op {
		return client.OpPut(key, []byte("new"), client.PutOptions{MediaType: mediaType, KeepTTL: true})
	}
	const transaction = "/db?atomic   "
	for name, c := range map[string]struct {
		keys    []string
		changes []client.Op
		want    string
	}{
		"one put":       {[]string{"k"}, []client.Op{put("k", "a/b")}, `/db/k "7" keep a/b`},
		"another key":   {[]string{"k"}, []client.Op{put("other", "")}, transaction},
		"two keys":      {[]string{"k", "other"}, []client.Op{put("k", "")}, transaction},
		"two puts":      {[]string{"k"}, []client.Op{put("k", ""), put("other", "")}, transaction},
		"a stored form": {[]string{"k"}, []client.Op{put("k", "multipart/form-data; boundary=x")}, transaction},
	} {
		writes := make(chan string, 10)
		node := fakeRingClient(t, 14, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.RequestURI() == "/db" {
				io.WriteString(w, strings.Repeat(`{"status":200,"value":"v","etag":"7"}`+"\n", len(c.keys)))
			} else if strings.HasPrefix(r.URL.Path, "/db") {
				mediaType := strings.TrimPrefix(r.Header.Get("Content-Type"), "application/x-ndjson")
				writes <- strings.Join([]string{r.URL.RequestURI(), r.Header.Get("If-Match"), r.Header.Get("DHT-TTL"), mediaType}, " ")
				w.WriteHeader(http.StatusForbidden)
			}
		})
		err := node.Update(t.Context(), c.keys, func(*client.Values) ([]client.Op, error) { return c.changes, nil })
		expectKind(t, name, err, client.ErrNotDone)
		if len(writes) == 0 {
			t.Errorf("%s: got no write, want %q", name, c.want)
		} else if got := <-writes; got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
