package client_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi/client"
)

// member is a node of a cluster with one partition.
type member struct {
	*client.Client
	requests atomic.Int32 // number of requests for keys
	fails    atomic.Bool
	left     atomic.Bool
	hangs    atomic.Bool
}

// shape describes a cluster of members.
type shape struct {
	nodes         int
	ringForbidden bool
}

// startMembers starts the nodes of a cluster whose primary is nodes[*primary].
func startMembers(t *testing.T, s shape, primary *atomic.Int32) (nodes []*member) {
	t.Helper()
	for range s.nodes {
		m := new(member)
		m.Client = fakeServerClient(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("DHT-Cluster", "c1")
			switch {
			case m.fails.Load():
				panic(http.ErrAbortHandler)
			case r.URL.Path == "/readyz", r.URL.Path == "/dht/peers":
			case r.URL.Path == "/dht/ring" && s.ringForbidden:
				w.WriteHeader(http.StatusForbidden)
			case r.URL.Path == "/dht/ring":
				peers := ""
				for i, n := range nodes {
					peers += fmt.Sprintf(`,{"id":"%d","name":"peer%d","address":%q,"state":"active"}`, i, i, n.Address())
				}
				fmt.Fprintf(w, `{"cluster":"c1","peers":[%s],"table":[{"primary":"%d"}]}`, peers[1:], primary.Load())
			case m.left.Load():
				w.Header().Set("DHT-Cluster", "c2")
				w.WriteHeader(http.StatusMisdirectedRequest)
			case m.hangs.Load():
				<-r.Context().Done()
			default:
				m.requests.Add(1)
				w.Header().Set("DHT-Served-By", fmt.Sprintf("peer%d; partition=0; ring=1", primary.Load()))
			}
		})
		nodes = append(nodes, m)
	}
	return nodes
}

// awaitDirectRoute sends requests until nodes[want] gets all of them.
func awaitDirectRoute(t *testing.T, c *client.Client, nodes []*member, want int) {
	t.Helper()
	for range 100_000 {
		before := nodes[want].requests.Load()
		for range 3 {
			if _, err := c.Put(t.Context(), "k", nil, client.PutOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		if nodes[want].requests.Load() == before+3 {
			return
		}
	}
	t.Fatalf("the client does not route to node %d", want)
}

func TestRoutesLeadStraightToPrimary(t *testing.T) {
	simulated(t, func(t *testing.T) {
		var primary atomic.Int32
		primary.Store(2)
		nodes := startMembers(t, shape{nodes: 3}, &primary)
		c := newClient(t, nodes[0].Address(), nodes[1].Address())
		awaitDirectRoute(t, c, nodes, 2) // not a seed

		primary.Store(1) // learned from the responses
		awaitDirectRoute(t, c, nodes, 1)

		primary.Store(2)
		awaitDirectRoute(t, c, nodes, 2)
		nodes[2].left.Store(true)
		primary.Store(0)
		awaitDirectRoute(t, c, nodes, 0)

		primary.Store(1)
		awaitDirectRoute(t, c, nodes, 1)
		nodes[1].fails.Store(true)
		if _, err := c.Get(t.Context(), "k"); err != nil {
			t.Errorf("get from a primary that fails: %v", err)
		}
		primary.Store(0)
		awaitDirectRoute(t, c, nodes, 0)
		nodes[0].fails.Store(true)
		if _, err := c.Put(t.Context(), "k", nil, client.PutOptions{}); !errors.Is(err, client.ErrUnknown) {
			t.Errorf("put at a primary that fails: got %v, want that this is unknown", err)
		}
	})
}

// A hung primary holds up the requests that it already has, but no later ones.
func TestRoutesAvoidHungPrimary(t *testing.T) {
	simulated(t, func(t *testing.T) {
		var primary atomic.Int32
		primary.Store(1)
		nodes := startMembers(t, shape{nodes: 2}, &primary)
		c := newClient(t, nodes[0].Address(), nodes[1].Address())
		awaitDirectRoute(t, c, nodes, 1)

		nodes[1].hangs.Store(true)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()

		for {
			wg.Go(func() {
				_, err := c.Put(ctx, "k", nil, client.PutOptions{})
				select {
				case done <- err:
				case <-ctx.Done():
				}
			})
			select {
			case err := <-done:
				if err != nil {
					t.Errorf("put: %v", err)
				}
				return
			case <-time.After(100 * time.Millisecond):
			}
		}
	})
}

// A token may have no permission to read the ring.
func TestClientUsesGivenAddressesIfItMayNotReadRing(t *testing.T) {
	var primary atomic.Int32
	primary.Store(2)
	nodes := startMembers(t, shape{nodes: 3, ringForbidden: true}, &primary)
	c := client.New(nodes[0].Address(), nodes[1].Address())
	for range 1000 {
		if _, err := c.Get(t.Context(), "k"); err != nil {
			t.Fatal(err)
		}
	}
	if got := nodes[0].requests.Load() + nodes[1].requests.Load(); got != 1000 {
		t.Errorf("the given nodes got %d requests, want 1000", got)
	}
}

// During a refresh, all seeds move to another cluster.
func TestRoutesIgnoreRingOfFormerCluster(t *testing.T) {
	simulated(t, func(t *testing.T) {
		var cluster atomic.Value
		cluster.Store("c1")
		var old *client.Client
		handler := func(w http.ResponseWriter, r *http.Request) {
			id := cluster.Load().(string)
			w.Header().Set("DHT-Cluster", id)
			switch wanted := r.Header.Get("DHT-Cluster"); {
			case r.URL.Path == "/dht/ring":
				fmt.Fprintf(w, `{"cluster":%q,"peers":[{"id":"1","name":"old","address":%q}],"table":[{"primary":"1"}]}`, id, old.Address())
			case wanted != "" && wanted != id:
				w.WriteHeader(http.StatusMisdirectedRequest)
			default:
				w.Header().Set("DHT-Served-By", "new; partition=0; ring=1")
			}
		}

		probed, resume := make(chan bool), make(chan bool)
		var writes atomic.Int32
		old = fakeServerClient(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("DHT-Cluster", "c1")
			if r.URL.Path == "/readyz" {
				probed <- true
				<-resume
				return
			}
			if r.Method == http.MethodPost {
				writes.Add(1)
			}
			w.Header().Set("DHT-Served-By", "old; partition=0; ring=1")
		})

		c := newClient(t, fakeServerClient(t, handler).Address(), fakeServerClient(t, handler).Address())
		put := func(times int) {
			for range times {
				if _, err := c.Put(t.Context(), "k", nil, client.PutOptions{}); err != nil {
					t.Fatal(err)
				}
			}
		}

		put(100)
		<-probed
		cluster.Store("c2")
		put(1)
		close(resume)
		put(1000)

		if n := writes.Load(); n > 0 {
			t.Errorf("%d writes went to the old cluster", n)
		}
	})
}

// A proxy may send any header.
func TestRoutesIgnoreInvalidServedByHeader(t *testing.T) {
	var odd atomic.Bool
	var c *client.Client
	c = fakeServerClient(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("DHT-Cluster", "c1")
		w.Header().Set("DHT-Served-By", "peer; partition=0; ring=1")
		if r.URL.Path == "/dht/ring" {
			fmt.Fprintf(w, `{"cluster":"c1","peers":[{"id":"1","name":"peer","address":%q}],"table":[{"primary":"1"}]}`, c.Address())
			odd.Store(true)
		} else if odd.Load() {
			w.Header().Set("DHT-Served-By", "peer; partition=-1; ring=1")
		}
	})
	multi := client.New(c.Address(), c.Address())
	for range 1000 {
		if _, err := multi.Get(t.Context(), "k"); err != nil {
			t.Fatal(err)
		}
	}
}

func TestCloseStopsRouteRefresh(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.network.Client(m.a.address, m.b.address)
		m.c.set(behavior{delay: 500 * time.Millisecond})
		for m.c.count("/") == 0 {
			mustSucceed(t, callGet(t.Context(), c))
			synctest.Wait()
		}

		c.Close()
		time.Sleep(time.Minute)

		m.c.expect(t, "/", 1)
	})
}

func TestRoutingResumesSoonAfterAllNodesStall(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.read(c, 100)
		setAll(m.grow(3), behavior{frozen: true})
		_ = callPut(m.deadline(time.Second), c)
		time.Sleep(5 * time.Second)
		setAll(m.grow(3), behavior{})
		m.read(c, 20)

		m.c.set(behavior{})
		m.read(c, 10)

		m.c.expect(t, "/db", 10)
	})
}

func TestPrimaryThatKeepsFailingIsRarelyTriedAgain(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.read(c, 100)

		m.c.set(behavior{keys: respondAfter(0, http.StatusServiceUnavailable)})
		m.read(c, 300)

		m.c.expect(t, "/db", 3)
	})
}

// A primary that is cut off from its cluster still responds to probes, and takes seconds to reject a call.
func TestNewCallsAvoidPrimaryThatOnlyRespondsToProbes(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.read(c, 100)
		m.c.set(behavior{work: 5 * time.Second})
		go callPut(t.Context(), c)
		time.Sleep(1100 * time.Millisecond)

		mustSucceed(t, callPut(m.within(time.Second), c))
	})
}

func TestCallsStayWithBusyPrimaryWhileOneCallIsOverdue(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.read(c, 100)
		m.c.set(hangFirst(1))
		go callPut(t.Context(), c)
		synctest.Wait()

		m.read(c, 30)

		m.c.expect(t, "/db", 1+30)
	})
}

func TestIncompleteRouteRefreshIsSoonRepeated(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.c.set(behavior{down: true})
		m.read(c, 100)
		m.c.set(behavior{})
		m.read(c, 100)

		m.c.set(behavior{})
		m.read(c, 10)

		m.c.expect(t, "/db", 10)
	})
}

func TestClientStaysWithBusyNodeAfterTimeout(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.a.set(hangFirst(1))
		go callPut(m.deadline(time.Second), c)
		synctest.Wait()

		m.read(c, 20)

		m.b.expect(t, "/db", 0)
	})
}

func TestWatchesShareOnePartitionMap(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		m.a.set(behavior{delay: time.Millisecond})
		c := m.network.Client(m.a.address, m.b.address)

		for range 20 {
			go func() {
				for range c.Watch(t.Context(), client.Watching{}) {
				}
			}()
			time.Sleep(time.Millisecond / 2)
		}
		time.Sleep(time.Second)

		m.a.expect(t, "/db", 20)
		m.a.expect(t, "/dht/ring", 1)
	})
}
