package httpconn

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

func addConnection(c *connections, state http.ConnState) *clientConn {
	nc, _ := net.Pipe()
	conn := &clientConn{Conn: nc}
	conn.setState(state)
	c.open[conn] = true
	return conn
}

func TestEvictionSparesVictimThatBeginsRequestAfterBeingChosen(t *testing.T) {
	for _, state := range []http.ConnState{http.StateNew, http.StateIdle} {
		c := newConnections(1)
		victim := addConnection(c, state)
		found := c.candidatesLocked(addConnection(c, http.StateNew))

		victim.beginRequest(httptest.NewRequest("PUT", "/db/k", nil))
		if c.tryEvictLocked(found) || !c.open[victim] {
			t.Errorf("a connection that was %v was evicted during its request", state)
		}
	}
}

func TestEvictedConnectionBeginsNoRequest(t *testing.T) {
	for _, state := range []http.ConnState{http.StateNew, http.StateIdle, http.StateClosed} {
		c := newConnections(1)
		victim := addConnection(c, state)
		found := c.candidatesLocked(addConnection(c, http.StateNew))

		if !c.tryEvictLocked(found) || c.open[victim] {
			t.Errorf("a connection that was %v was not evicted", state)
		}
		if victim.beginRequest(httptest.NewRequest("PUT", "/db/k", nil)) {
			t.Errorf("a connection that was %v began a request after its eviction", state)
		}
	}
}
