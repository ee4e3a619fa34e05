package client_test

import (
	"testing"
	"time"

	"pipelinedht/httpapi/client"
)

func TestIdempotentWriteSucceedsAfterNodesRestartAsNewCluster(t *testing.T) {
	for reads := range 2 { // a read opens the new connection before the write does
		withMachines(t, func(t *testing.T, m *machines) {
			clients := []*client.Client{m.network.Client(m.a.address), m.clientAtA()}
			for _, c := range clients {
				mustSucceed(t, callAdd(t.Context(), c))
				c.Close()
			}
			m.a.set(behavior{cluster: "2"})
			m.b.set(behavior{cluster: "2"})

			for _, c := range clients {
				m.read(c, reads)
				mustSucceed(t, callAdd(t.Context(), c))
			}
		})
	}
}

func TestClientChecksClusterIDOncePerConnection(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.network.Client(m.a.address)

		for range 2 {
			for range 10 {
				mustSucceed(t, callAdd(t.Context(), c))
			}
			c.Close()
		}

		m.a.expect(t, "/dht/ring", 1)
		m.a.expect(t, "/readyz", 1)
	})
}

func TestLockOutlastsRestartOfOnlyNode(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.network.Client(m.a.address)
		m.read(c, 1)
		m.a.set(behavior{down: true})
		time.AfterFunc(10*time.Second, func() { m.a.set(behavior{cluster: "2"}) })

		mustSucceed(t, callLock(m.within(time.Minute), c))
	})
}
