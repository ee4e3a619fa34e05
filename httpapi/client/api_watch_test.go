package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/record"
)

// The watch breaks off, and resumes from the last ID at a node that it found in the ring.
func TestWatchResumesAtAnotherNode(t *testing.T) {
	simulated(t, func(t *testing.T) {
		var second *client.Client
		first := fakeServerClient(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/dht/ring" {
				fmt.Fprintf(w, `{"peers":[{"address":%q}]}`, second.Address())
				return
			}
			if got := r.URL.Query().Get("since"); got != "" {
				t.Errorf("the first node got since = %q", got)
			}
			fmt.Fprintln(w, `{"event":"put","partition":0,"key":"k","value":"v"}`)
			fmt.Fprintln(w, `{"event":"synced","id":"c1-7"}`)
			fmt.Fprintln(w, `{"status":503,"detail":"the node stops"}`)
		})
		second = fakeServerClient(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/db" {
				fmt.Fprint(w, `{}`)
				return
			}
			if got := r.URL.Query(); got.Get("since") != "c1-7" || got.Get("prefix") != "k&" {
				t.Errorf("the second node got the query %v", got)
			}
			fmt.Fprintln(w, `{"event":"delete","partition":0,"key":"k"}`)
		})

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var got []string
		for e, err := range first.Watch(ctx, client.Watching{Prefix: "k&"}) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, string(e.Kind)+" "+e.Key+e.ID)
			if e.Kind == record.EventDelete {
				break
			}
		}
		if want := "put k, synced c1-7, delete k"; strings.Join(got, ", ") != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// A watch that breaks before its first ID starts over. Keys that were deleted meanwhile are not sent again, so the
// caller needs a reset to drop them.
func TestWatchEmitsResetIfDisconnectedBeforeFirstEventID(t *testing.T) {
	simulated(t, func(t *testing.T) {
		watches := 0
		s := fakeServerClient(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/dht/ring" {
				fmt.Fprint(w, `{}`)
				return
			}
			if watches++; watches == 1 {
				fmt.Fprintln(w, `{"event":"put","partition":0,"key":"deleted","value":"v"}`)
				return
			}
			fmt.Fprintln(w, `{"event":"synced","id":"c1-7"}`)
		})

		var got []string
		for e, err := range s.Watch(t.Context(), client.Watching{}) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, fmt.Sprintf("%s %d", e.Kind, e.Partition))
			if e.Kind == record.EventSynced {
				break
			}
		}

		if want := "put 0, reset -1, synced -1"; strings.Join(got, ", ") != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestWatchFailsOnBadRequest(t *testing.T) {
	simulated(t, func(t *testing.T) {
		s := fakeServerClient(t, func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "since=x: give now", http.StatusBadRequest)
		})
		var got []error
		for _, err := range s.Watch(t.Context(), client.Watching{Since: "x"}) {
			got = append(got, err)
		}
		if len(got) != 1 || got[0] == nil || !strings.Contains(got[0].Error(), "give now") {
			t.Errorf("got %v, want one error with the node's message", got)
		}
	})
}

// Resuming from the last ID would lose the keys that the interrupted reset had not resent yet.
func TestWatchRestartsAfterInterruptedReset(t *testing.T) {
	simulated(t, func(t *testing.T) {
		var sinces []string
		n := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/db" {
				fmt.Fprint(w, `{}`)
				return
			}
			sinces = append(sinces, r.URL.Query().Get("since"))
			fmt.Fprintln(w, `{"event":"synced","id":"c1-7"}`)
			fmt.Fprintln(w, `{"event":"reset","partition":0}`)
		})
		events := 0
		for _, err := range n.Watch(t.Context(), client.Watching{Since: "now"}) {
			if err != nil {
				t.Fatal(err)
			}
			if events++; events == 4 { // the third is a reset of all keys
				break
			}
		}
		if want := []string{"now", ""}; !slices.Equal(sinces, want) {
			t.Errorf("the watches started at %q, want %q", sinces, want)
		}
	})
}

// A watch that is accepted and ends at once must not hammer its node. One whose token is revoked must end, and say why.
func TestWatchBacksOffAndEndsWithRejectionCode(t *testing.T) {
	simulated(t, func(t *testing.T) {
		var attempts []time.Time
		n := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/db" {
				fmt.Fprint(w, `{}`)
				return
			}

			attempts = append(attempts, time.Now())
			if len(attempts) < 3 {
				fmt.Fprintln(w, `{"status":503,"code":"unavailable","detail":"try again"}`)
				return
			}
			w.Header().Set(errcode.Header, errcode.Unauthenticated)
			w.WriteHeader(http.StatusUnauthorized)
		})

		var waited, last error
		n.Waits = func(reason error) { waited = reason }
		for _, err := range n.Watch(t.Context(), client.Watching{Since: "now"}) {
			last = err
		}

		if e, ok := errors.AsType[*client.Error](waited); !ok || e.Code != errcode.Unavailable {
			t.Errorf("Waits got %#v, want the code with which the node ended the watch", waited)
		}
		e, ok := errors.AsType[*client.Error](last)
		if !ok || e.Code != errcode.Unauthenticated || len(attempts) != 3 {
			t.Fatalf("got %#v after %d attempts, want the refusal of the third", last, len(attempts))
		}
		if !attempts[1].After(attempts[0]) || !attempts[2].After(attempts[1]) {
			t.Errorf("the attempts came at %v, want a pause before each retry", attempts)
		}
	})
}

func TestWatchReportsSilentConnectionButNotSlowLoop(t *testing.T) {
	simulated(t, func(t *testing.T) {
		connections := 0
		n := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/db" {
				fmt.Fprint(w, `{}`)
				return
			}
			connections++
			for i := range 2 {
				fmt.Fprintf(w, `{"event":"synced","id":"c%d-%d"}`+"\n", connections, i)
				http.NewResponseController(w).Flush()
				time.Sleep(time.Second)
			}
			<-r.Context().Done()
		})

		var got []string
		ctx := client.WithWatchStatus(t.Context(), func(error) { got = append(got, "wait") }, func() { got = append(got, "current") })
		for e, err := range n.Watch(ctx, client.Watching{}) {
			mustSucceed(t, err)
			if got = append(got, e.ID); e.ID == "c2-1" {
				break
			}
			time.Sleep(time.Hour)
		}
		if want := []string{"c1-0", "c1-1", "wait", "c2-0", "current", "c2-1"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// A proxy that buffers responses may pass the headers on, and never an event.
func TestWatchFailsIfConnectionsAreAcceptedButBringNoEvent(t *testing.T) {
	simulated(t, func(t *testing.T) {
		n := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/db" {
				fmt.Fprint(w, `{}`)
				return
			}
			http.NewResponseController(w).Flush()
			<-r.Context().Done()
		})
		n.Waits = func(error) {}

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		if err := firstError(n.Watch(ctx, client.Watching{Since: "now"})); ctx.Err() != nil {
			t.Errorf("got %v after ten minutes, want the watch to give up by itself", err)
		}
	})
}

const quorumLost = `{"status":503,"code":"nodes_missing","detail":"no quorum"}`

// withoutQuorum lists the ways in which a node without a quorum rejects a watch.
var withoutQuorum = map[string]http.HandlerFunc{
	"status": unavailable(errcode.NodesMissing),
	"line":   func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, quorumLost) },
}

func TestQuorumLossFailsNewWatchButNotEstablishedWatch(t *testing.T) {
	for name, refuse := range withoutQuorum {
		t.Run(name, func(t *testing.T) {
			withMachines(t, func(t *testing.T, m *machines) {
				m.c.set(behavior{down: true})
				m.a.set(behavior{keys: func(w http.ResponseWriter, _ *http.Request) {
					fmt.Fprintln(w, `{"event":"synced","id":"first"}`+"\n"+quorumLost)
					m.a.set(behavior{keys: refuse})
				}})
				time.AfterFunc(85*time.Second, func() { m.a.set(behavior{}) })
				c := m.network.Client(m.a.address)
				var waits []error
				c.Waits = func(reason error) { waits = append(waits, reason) }

				for e, err := range c.Watch(m.within(2*time.Minute), client.Watching{}) {
					mustSucceed(t, err)
					if e.ID != "first" {
						break
					}
				}
				if len(waits) != 1 || !strings.Contains(waits[0].Error(), "no quorum") {
					t.Errorf("Waits got %d reasons, want only the node's", len(waits))
				}

				m.a.set(behavior{keys: refuse})
				err := firstError(c.Watch(m.within(2*time.Minute), client.Watching{Since: "first"}))
				if e, ok := errors.AsType[*client.Error](err); !ok || e.Code != errcode.NodesMissing {
					t.Errorf("a watch that cannot begin: got %v, want the node's error", err)
				}
			})
		})
	}
}

func TestWatchesOutlastDeadClusterAtBoundedRate(t *testing.T) {
	const watches, outage = 10, 10 * time.Minute
	var logged strings.Builder
	log.SetOutput(&logged)
	defer log.SetOutput(os.Stderr)

	withMachines(t, func(t *testing.T, m *machines) {
		m.c.set(behavior{down: true})
		m.a.set(behavior{keys: func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintln(w, `{"event":"synced","id":"first"}`)
			http.NewResponseController(w).Flush()
			time.Sleep(2 * time.Second)
		}})
		time.AfterFunc(time.Second, func() { m.a.set(behavior{down: true}) })
		time.AfterFunc(outage-time.Minute, func() { m.a.set(behavior{down: true}) }) // restarts the count
		time.AfterFunc(outage, func() {
			if got, limit := m.a.count("/db"), watches*20; got > limit {
				t.Errorf("the node got %d watch requests in the last minute, want at most %d", got, limit)
			}
			m.a.set(behavior{})
		})

		var running sync.WaitGroup
		for range watches {
			running.Go(func() {
				for e, err := range m.network.Client(m.a.address).Watch(m.within(outage+30*time.Second), client.Watching{}) {
					if err != nil {
						t.Errorf("the watch did not resume: %v", err)
					}
					if e.ID != "first" {
						break
					}
				}
			})
		}
		running.Wait()
	})

	if got := strings.Count(logged.String(), "a watch is waiting"); got != watches {
		t.Errorf("the outage was logged %d times, want once for each of %d watches", got, watches)
	}
}

// The watch's node dies some time after its last event, and the other nodes accept connections but never respond.
func TestWatchReportsAfter45SecondsWithoutEventWhileAddressesHang(t *testing.T) {
	for _, size := range []int{3, 5} {
		withMachines(t, func(t *testing.T, m *machines) {
			all := m.grow(size)
			setAll(all, behavior{keys: func(w http.ResponseWriter, r *http.Request) {
				fmt.Fprintln(w, `{"event":"synced","id":"first"}`)
				http.NewResponseController(w).Flush()
				time.Sleep(10 * time.Second)
				setAll(all, behavior{frozen: true})
			}})

			var lastEvent time.Time
			var silences []time.Duration
			ctx := client.WithWatchStatus(m.within(10*time.Minute), func(error) {
				silences = append(silences, time.Since(lastEvent))
				setAll(all, behavior{})
			}, nil)
			for e, err := range m.clientOf(all).Watch(ctx, client.Watching{}) {
				mustSucceed(t, err)
				if lastEvent = time.Now(); e.ID != "first" {
					break
				}
			}
			if want := []time.Duration{45 * time.Second}; !slices.Equal(silences, want) {
				t.Errorf("%d nodes: the watch reported after %v, want %v", size, silences, want)
			}
		})
	}
}

// A watch gives up on its cluster after a minute, which is longer than its deadline for events.
func TestWatchEndsIfOneNodeIsInAnotherClusterAndOthersStayDead(t *testing.T) {
	for survivor := range 3 {
		withMachines(t, func(t *testing.T, m *machines) {
			all := m.grow(3)
			setAll(all, behavior{keys: func(w http.ResponseWriter, _ *http.Request) {
				fmt.Fprintln(w, `{"event":"synced","id":"first"}`)
				http.NewResponseController(w).Flush()
				time.Sleep(time.Second)
				setAll(all, behavior{down: true})
				all[survivor].set(behavior{cluster: "recovered"})
			}})
			c := m.clientOf(all)
			c.Waits = func(error) {}

			var last error
			for _, last = range c.Watch(m.within(90*time.Second), client.Watching{}) {
			}
			if e, ok := errors.AsType[*client.Error](last); !ok || e.Code != errcode.WrongCluster {
				t.Errorf("survivor %d: got %v, want the code wrong_cluster", survivor, last)
			}
		})
	}
}
