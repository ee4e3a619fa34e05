package client_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
	"pipelinedht/partition/notify"
)

func TestClientsSpreadOverNearNodesOfTheirCluster(t *testing.T) {
	for name, third := range map[string]behavior{"far": {delay: 20 * time.Millisecond}, "foreign": {cluster: "2"}, "sick": {bypassed: true}, "frozen": {frozen: true}} {
		t.Run(name, func(t *testing.T) {
			withMachines(t, func(t *testing.T, m *machines) {
				const clients = 40
				m.c.set(third)

				moved := 0
				for range clients {
					c := m.network.Client(m.a.address, m.b.address, m.c.address)
					mustSucceed(t, callGet(m.within(time.Millisecond), c))
					time.Sleep(client.RebalanceAfter)
					mustSucceed(t, callGet(m.within(time.Millisecond), c))
					time.Sleep(2 * detectionTime)
					m.b.set(behavior{}) // the call that starts the rebalancing may go to either node

					m.read(c, 1)
					mustSucceed(t, firstError(c.Watch(t.Context(), client.Watching{})))
					mustSucceed(t, c.Leave(t.Context()))

					reads := m.b.count("/db/k")
					m.b.expect(t, "/db", 2*reads) // the watch has moved, too
					moved += reads
				}

				if moved == 0 || moved == clients {
					t.Errorf("%d of %d clients have moved to the second node", moved, clients)
				}
				m.c.expect(t, "/db", 0)
				m.a.expect(t, "/dht/leave", clients)
			})
		})
	}
}

// clientsAfterRollingRestart runs programs on six near nodes and two far ones, and restarts the near ones in the order of the
// list. Each program reports the nodes that serve it. The result is how many are at each node a minute later.
func clientsAfterRollingRestart(m *machines, programs int, program func(c *client.Client, servedBy func(address string))) (near, far []int) {
	const nearNodes = 6
	all := m.grow(nearNodes + 2)
	var stops []context.CancelFunc
	start := func(one *machine, delay time.Duration) {
		running, stop := context.WithCancel(m.t.Context())
		stops = append(stops, stop)
		one.set(behavior{delay: delay, keys: func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", one.address)
			if !r.URL.Query().Has("watch") {
				serveKeys(w, r)
				return
			}
			for isUp := true; isUp; isUp = notify.Sleep(running, 15*time.Second) {
				fmt.Fprintf(w, `{"event":"synced","id":%q}`+"\n", one.address)
				http.NewResponseController(w).Flush()
			}
		}})
	}
	for i, one := range all {
		start(one, time.Duration(i/nearNodes)*50*time.Millisecond)
	}

	var positions sync.Map
	for i := range programs {
		go program(m.clientOf(all), func(address string) { positions.Store(i, address) })
	}
	for i, one := range all[:nearNodes] {
		time.Sleep(15 * time.Second)
		one.set(behavior{down: true})
		stops[i]()
		time.Sleep(6 * time.Second)
		start(one, 0)
	}
	time.Sleep(time.Minute)

	counts := make([]int, len(all))
	for _, address := range positions.Range {
		counts[slices.IndexFunc(all, func(one *machine) bool { return one.address == address })]++
	}
	return counts[:nearNodes], counts[nearNodes:]
}

// Each client orders the nodes randomly. Chance exceeds the limits less than once in a million runs. With -v, the test
// prints the distribution.
func TestClientsStaySpreadThroughRollingRestart(t *testing.T) {
	const clients = 60
	expectSpread := func(t *testing.T, near, far []int, limit int) {
		t.Helper()
		t.Logf("the busiest node has %d %% of the clients: %v", 100*slices.Max(near)/clients, near)
		if slices.Max(near) > limit || slices.Max(far) > 0 {
			t.Errorf("the near nodes have %v clients and the far ones %v, want at most %d and none", near, far, limit)
		}
	}

	t.Run("calls", func(t *testing.T) {
		withMachines(t, func(t *testing.T, m *machines) {
			near, far := clientsAfterRollingRestart(m, clients, func(c *client.Client, servedBy func(string)) {
				for notify.Sleep(t.Context(), 4*time.Second) { // too few calls to learn the routes
					if value, err := c.Get(t.Context(), "k"); err == nil {
						servedBy(value.MediaType)
					}
				}
			})
			expectSpread(t, near, far, 32)
		})
	})
	t.Run("watches", func(t *testing.T) {
		withMachines(t, func(t *testing.T, m *machines) {
			near, far := clientsAfterRollingRestart(m, clients, func(c *client.Client, servedBy func(string)) {
				for e := range c.Watch(t.Context(), client.Watching{}) {
					servedBy(e.ID)
				}
			})
			expectSpread(t, near, far, 40)
		})
	})
}

func TestClientReturnsToPreferredNodeAfterItRecovers(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		readForTwoMinutes := func() {
			m.b.set(behavior{delay: 50 * time.Millisecond}) // keep b distant, or the Client might prefer it
			for range 12 {
				m.read(c, 1)
				time.Sleep(10 * time.Second)
			}
		}

		m.a.set(behavior{cluster: "2"})
		readForTwoMinutes()
		m.a.expect(t, "/db", 1)

		m.a.set(behavior{})
		readForTwoMinutes()
		readForTwoMinutes()
		m.b.expect(t, "/", 0)
	})
}

func TestWatchMovesToDistantNodeWhenNearbyNodesFailSlowly(t *testing.T) {
	for code, firstEvent := range map[string]string{
		errcode.Unavailable:  "",
		errcode.NodesMissing: `{"event":"synced","id":"near"}` + "\n",
	} {
		withMachines(t, func(t *testing.T, m *machines) {
			setAll([]*machine{m.a, m.b}, behavior{keys: func(w http.ResponseWriter, _ *http.Request) {
				fmt.Fprint(w, firstEvent)
				http.NewResponseController(w).Flush()
				time.Sleep(2 * client.RebalanceAfter)
				fmt.Fprintf(w, `{"status":503,"code":%q}`+"\n", code)
			}})
			m.c.set(behavior{delay: 50 * time.Millisecond})
			c := m.network.Client(m.a.address, m.b.address, m.c.address)

			for e := range c.Watch(m.within(time.Minute), client.Watching{}) {
				if e.ID == m.c.address {
					return
				}
			}
			t.Errorf("%s: the watch has never reached the far node", code)
		})
	}
}

func TestRebalancingDoesNotUndoConcurrentFailover(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.network.Client(m.a.address, m.b.address)
		m.read(c, 1)
		time.Sleep(client.RebalanceAfter)
		m.b.set(behavior{delay: 500 * time.Millisecond})
		m.read(c, 1) // starts the rebalancing, which has to wait for the second node

		m.a.set(behavior{keys: unavailable(errcode.Unavailable)})
		m.read(c, 5)

		m.a.expect(t, "/db", 1)
	})
}

func TestClientSwitchesAwayFromSlowNode(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.a.set(behavior{bypassed: true})

		m.read(c, 10)

		m.a.expect(t, "/db", 1)
	})
}

func TestClientUsesSlowNodeIfOtherNodesFail(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.a.set(behavior{bypassed: true})
		m.b.set(behavior{cluster: "2"})

		m.read(c, 10)

		m.b.expect(t, "/db", 1)
	})
}

// While the cluster fails over, the healthy nodes reject writes. A retry at the unresponsive node would hang there.
func TestRetriesSkipFrozenNodeUntilItResponds(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.a.set(behavior{frozen: true})
		m.read(c, 1)
		m.b.set(behavior{keys: unavailable(errcode.Unavailable)})
		time.AfterFunc(10*time.Second, func() { m.a.set(behavior{}) })

		mustSucceed(t, callPut(m.within(15*time.Second), c))
	})
}

func TestRoutingAvoidsPrimaryUntilHealthyForAMinute(t *testing.T) {
	for name, fault := range map[string]behavior{"frozen": {frozen: true}, "sick": {bypassed: true}} {
		t.Run(name, func(t *testing.T) {
			withMachines(t, func(t *testing.T, m *machines) {
				c := m.clientAtA()
				m.read(c, 100)

				m.c.set(fault)
				_ = callGet(m.within(time.Millisecond), c)
				m.read(c, 30)
				m.c.expect(t, "/db", 1)

				m.c.set(behavior{})
				m.read(c, 50)
				m.c.expect(t, "/db", 0)

				time.Sleep(time.Minute)
				m.read(c, 1)
				m.c.expect(t, "/db", 1)
			})
		})
	}
}

func TestClientsMoveFromDistantNodeToNearestNode(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		const clients = 10
		m.a.set(behavior{delay: 40 * time.Millisecond})
		m.c.set(behavior{delay: 70 * time.Millisecond})

		for range clients {
			c := m.network.Client(m.a.address, m.b.address, m.c.address)
			for range 3 {
				m.read(c, 1)
				time.Sleep(client.RebalanceAfter)
			}
		}

		m.b.expect(t, "/db", clients)
	})
}

func TestClientOpensOneConnectionForAFewSequentialCalls(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.network.Client(m.a.address, m.b.address, m.c.address)

		m.read(c, 12)
		mustSucceed(t, callAdd(t.Context(), c))

		if c.Dials() != 1 {
			t.Errorf("got %d connections", c.Dials())
		}
	})
}

func TestPrimaryKeepsItsRouteAfterOneSlowCall(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.read(c, 100)
		m.c.set(behavior{work: 2100 * time.Millisecond})

		m.read(c, 2)

		m.c.expect(t, "/db", 2)
	})
}

func TestPrimaryIsAvoidedAfterTimeoutUnlessItServesOtherCalls(t *testing.T) {
	for otherCallAt, want := range map[time.Duration]int{10 * time.Millisecond: 1, 90 * time.Millisecond: 2} {
		withMachines(t, func(t *testing.T, m *machines) {
			c := m.clientAtA()
			m.read(c, 100)
			m.c.set(behavior{keys: func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/db/locked" {
					<-r.Context().Done()
				}
				serveKeys(w, r)
			}})

			time.AfterFunc(otherCallAt, func() { m.read(c, 1) })
			expectKind(t, "put", errorOf(c.Put(m.deadline(100*time.Millisecond), "locked", nil, client.PutOptions{})), client.ErrUnknown)
			m.read(c, 1)

			m.c.expect(t, "/db/k", want)
		})
	}
}
