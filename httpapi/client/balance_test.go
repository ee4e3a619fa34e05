package client_test

import (
	"net/http"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
)

func TestClientsSpreadOverNearNodesOfTheirCluster(t *testing.T) {
	for name, third := range map[string]ailment{"far": {delay: 20 * time.Millisecond}, "foreign": {cluster: "2"}, "sick": {sick: true}, "frozen": {frozen: true}} {
		t.Run(name, func(t *testing.T) {
			withMachines(t, func(t *testing.T, m *machines) {
				const clients = 40
				m.c.set(third)

				moved := 0
				for range clients {
					c := m.network.Client(m.a.address, m.b.address, m.c.address)
					mustSucceed(t, callGet(m.within(time.Millisecond), c))
					time.Sleep(client.SpreadAfter)
					mustSucceed(t, callGet(m.within(time.Millisecond), c))
					time.Sleep(2 * noticed)
					m.b.set(ailment{}) // the call that starts the spreading may go to either node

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

func TestClientLeavesSickNode(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.a.set(ailment{sick: true})

		m.read(c, 10)

		m.a.expect(t, "/db", 1)
	})
}

func TestSickNodeServesIfNoOtherDoes(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.a.set(ailment{sick: true})
		m.b.set(ailment{cluster: "2"})

		m.read(c, 10)

		m.b.expect(t, "/db", 1)
	})
}

// While the cluster fails over, the healthy nodes reject writes. One that went to the silent node would hang there.
func TestRetriesSkipSilentNodeUntilItResponds(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.a.set(ailment{frozen: true})
		m.read(c, 1)
		m.b.set(ailment{keys: unavailable(errcode.Unavailable)})
		time.AfterFunc(10*time.Second, func() { m.a.set(ailment{}) })

		mustSucceed(t, callPut(m.within(15*time.Second), c))
	})
}

func TestRouteAvoidsPrimaryUntilItHasBeenWellForAMinute(t *testing.T) {
	for name, fault := range map[string]ailment{"frozen": {frozen: true}, "sick": {sick: true}} {
		t.Run(name, func(t *testing.T) {
			withMachines(t, func(t *testing.T, m *machines) {
				c := m.clientAtA()
				m.read(c, 100)

				m.c.set(fault)
				_ = callGet(m.within(time.Millisecond), c)
				m.read(c, 30)
				m.c.expect(t, "/db", 1)

				m.c.set(ailment{})
				m.read(c, 50)
				m.c.expect(t, "/db", 0)

				time.Sleep(time.Minute)
				m.read(c, 1)
				m.c.expect(t, "/db", 1)
			})
		})
	}
}

func TestClientsLeaveFarNodeForTheNearest(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		const clients = 10
		m.a.set(ailment{delay: 40 * time.Millisecond})
		m.c.set(ailment{delay: 70 * time.Millisecond})

		for range clients {
			c := m.network.Client(m.a.address, m.b.address, m.c.address)
			for range 3 {
				m.read(c, 1)
				time.Sleep(client.SpreadAfter)
			}
		}

		m.b.expect(t, "/db", clients)
	})
}

func TestShortProgramOpensOneConnection(t *testing.T) {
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
		m.c.set(ailment{work: 2100 * time.Millisecond})

		m.read(c, 2)

		m.c.expect(t, "/db", 2)
	})
}

func TestTimeoutCostsTheRouteOnlyOfAPrimaryThatAnswersNoOthers(t *testing.T) {
	for otherCallAt, want := range map[time.Duration]int{10 * time.Millisecond: 1, 90 * time.Millisecond: 2} {
		withMachines(t, func(t *testing.T, m *machines) {
			c := m.clientAtA()
			m.read(c, 100)
			m.c.set(ailment{keys: func(w http.ResponseWriter, r *http.Request) {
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
