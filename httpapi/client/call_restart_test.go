package client_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
)

// restart makes a machine break connections for two seconds, and reject calls for another second.
func (m *machine) restart() {
	m.set(behavior{down: true})
	time.AfterFunc(2*time.Second, func() { m.set(behavior{keys: unavailable(errcode.Unavailable)}) })
	time.AfterFunc(3*time.Second, func() { m.set(behavior{}) })
}

func TestCallWaitsForRestartOfOnlyAddressThatHasWorked(t *testing.T) {
	calls := map[string]clientCall{
		"get": callGet, "gets": callGets, "add": callAdd, "renew": callRenew, "wait": callWait,
		"list": func(ctx context.Context, c *client.Client) error { return firstError(c.List(ctx, client.Listing{})) },
	}
	forEachCall(t, calls, func(t *testing.T, m *machines, call clientCall) {
		c := m.network.Client(m.a.address)
		mustSucceed(t, callAdd(t.Context(), c))

		m.a.restart()
		mustSucceed(t, call(t.Context(), c))
	})
}

func TestPlainPutIsRepeatedDuringRestartOnlyIfItHadNoEffect(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.network.Client(m.a.address)
		m.read(c, 1)

		m.a.restart()
		expectKind(t, "a put whose connection broke", callPut(t.Context(), c), client.ErrUnknown)
		m.a.expect(t, "/db", 1)

		time.Sleep(2500 * time.Millisecond)
		mustSucceed(t, callPut(t.Context(), c))
	})
}

func TestCallDoesNotWaitForAddressThatMayBeWrongOrWasPicked(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		picked := m.network.Client(m.b.address).At(m.a.address)
		m.read(picked, 1)

		m.a.set(behavior{keys: unavailable(errcode.Unavailable)})
		expectKind(t, "get from a new address", callGet(t.Context(), m.network.Client(m.a.address)), client.ErrNotDone)
		expectKind(t, "get from a picked node", callGet(t.Context(), picked), client.ErrNotDone)
		m.a.expect(t, "/db", 2)
	})
}

func TestCallDoesNotWaitForOnlyAddressIfRestartWouldNotHelp(t *testing.T) {
	for code, subcode := range map[string]string{errcode.NoSpace: "", errcode.NodesMissing: "", errcode.Unavailable: errcode.ReplicaCorrupt} {
		withMachines(t, func(t *testing.T, m *machines) {
			c := m.network.Client(m.a.address)
			m.read(c, 1)

			m.a.set(behavior{keys: func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set(errcode.SubcodeHeader, subcode)
				unavailable(code)(w, r)
			}})
			expectKind(t, code, callPut(t.Context(), c), client.ErrNotDone)
			m.a.expect(t, "/db", 1)
		})
	}
}

func TestCallDoesNotWaitForOnlyAddressThatHasRetired(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.network.Client(m.a.address)
		m.read(c, 1)

		m.a.set(behavior{keys: func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set(errcode.SubcodeHeader, errcode.Retired)
			unavailable(errcode.LeftCluster)(w, r)
		}})
		expectKind(t, "get", callGet(t.Context(), c), client.ErrNotDone)
		m.a.expect(t, "/db", 4) // on new connections, in case the address is a load balancer
	})
}

func TestPutDoesNotWaitForSpaceAtOnlyAddress(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.network.Client(m.a.address)
		m.read(c, 1)

		m.a.set(behavior{keys: unavailable(errcode.NoSpace)})
		expectKind(t, "put", callPut(t.Context(), c), client.ErrNotDone)
		m.a.expect(t, "/db", 1)
	})
}

func TestCallGivesUpIfOnlyAddressStaysDown(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.network.Client(m.a.address)
		m.read(c, 1)

		m.a.set(behavior{down: true})
		time.AfterFunc(90*time.Second, func() { m.a.set(behavior{}) })
		expectKind(t, "get", callGet(t.Context(), c), client.ErrNotDone)
	})
}
