package httpconn

import (
	"log/slog"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

// accept passes a new connection through the limit.
func accept(c *connections) *clientConn {
	nc, _ := net.Pipe()
	conn := &clientConn{Conn: nc}
	c.onConnState(conn, http.StateNew)
	return conn
}

func TestEvictionExaminesBoundedSample(t *testing.T) {
	for state, want := range map[http.ConnState]int{http.StateIdle: idleSample + 1, http.StateActive: busySample + 1} {
		c := newConnections(2 * busySample)
		for range c.limit {
			addConnection(c, state)
		}
		if got := c.candidatesLocked(addConnection(c, http.StateNew)).visited; got > want {
			t.Errorf("among connections that are %v: examined %d, want at most %d", state, got, want)
		}
	}
}

func TestEvictionFindsOnlyIdleConnectionAmongLongPolls(t *testing.T) {
	c := newConnections(1)
	for range 4 * busySample {
		c.beginWaiting(addConnection(c, http.StateActive))
	}
	idle := addConnection(c, http.StateIdle)
	newest := addConnection(c, http.StateNew)

	for range 10 { // each search starts at a random place
		if c.candidatesLocked(newest).idle.conn != idle {
			t.Fatal("the search missed the idle connection")
		}
	}
}

func TestLongPollsEvictIdleConnectionsWhenSocketsAreScarce(t *testing.T) {
	s := NewServer(Config{Logger: slog.Default(), MaxConnections: 100, MaxSockets: 10})
	for range 10 {
		accept(s.conns)
	}
	if got := s.Usage(); got.Size != 10 || got.Used != 10 || got.Rejected != 0 {
		t.Errorf("without long polls: got %+v, want all 10 sockets in use", got)
	}

	for range 4 {
		poll := accept(s.conns)
		poll.setState(http.StateActive)
		s.conns.beginWaiting(poll)
	}
	if got := s.Usage(); got.Size != 6 || got.Used != 6 || got.Rejected != 4 || s.NumConnections() != 10 {
		t.Errorf("beside 4 long polls: got %+v and %d open, want 6 connections and 4 evictions", got, s.NumConnections())
	}
}

func TestOnlyLastingEvictionsOfConnectionsInUseAreReported(t *testing.T) {
	for _, c := range []struct {
		name            string
		idleFor, every  time.Duration
		count           int
		wantsIsEvicting bool
	}{
		{"lasting", 0, time.Second, 15, true},
		{"one burst", 0, time.Millisecond, 100, false},
		{"a few", 0, 5 * time.Second, 5, false},
		{"abandoned connections", inUseWithin, time.Second, 15, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := NewServer(Config{Logger: slog.Default(), MaxConnections: 20, MaxSockets: 20})
			for range 20 {
				accept(s.conns)
			}
			time.Sleep(c.idleFor)
			for range c.count {
				time.Sleep(c.every)
				accept(s.conns)
			}
			if got := s.Usage(); got.IsEvicting != c.wantsIsEvicting || got.Rejected != int64(c.count) {
				t.Errorf("%s: got %+v, want %d evictions and IsEvicting %t", c.name, got, c.count, c.wantsIsEvicting)
			}

			time.Sleep(maxStreakGap)
			wasEvicting := s.Usage().IsEvicting
			accept(s.conns)
			if wasEvicting || s.Usage().IsEvicting {
				t.Errorf("%s: evictions are still reported after a pause", c.name)
			}
		})
	}
}
