package client_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
)

// backlog is more calls than the Client sends to one node at once.
const backlog = 1200

func TestCallsSucceedBesideBacklogThatCannot(t *testing.T) {
	hang := func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
	for name, test := range map[string]struct {
		keys     int
		obstacle http.HandlerFunc
	}{
		"full disks":       {backlog, unavailable(errcode.NoSpace)},
		"one locked key":   {1, hang},
		"many locked keys": {backlog, hang},
	} {
		t.Run(name, func(t *testing.T) {
			withMachines(t, func(t *testing.T, m *machines) {
				c := m.clientAtA()
				setAll(m.grow(3), behavior{keys: func(w http.ResponseWriter, r *http.Request) {
					if strings.HasPrefix(r.URL.Path, "/db/blocked") {
						test.obstacle(w, r)
					} else {
						serveKeys(w, r)
					}
				}})
				for i := range backlog {
					go c.Put(t.Context(), fmt.Sprint("blocked", i%test.keys), nil, client.PutOptions{})
				}

				for range 3 {
					time.Sleep(50 * time.Millisecond)
					mustSucceed(t, callGet(m.deadline(time.Second), c))
				}
			})
		})
	}
}

func TestLockSurvivesSpike(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		const service = 20 * time.Millisecond
		cpu := make(chan struct{}, 1)
		m.a.set(behavior{keys: func(w http.ResponseWriter, r *http.Request) {
			cpu <- struct{}{}
			time.Sleep(service)
			<-cpu
			serveKeys(w, r)
		}})
		c := m.network.Client(m.a.address)
		lock, err := c.Lock(t.Context(), "lock", 5*time.Second)
		mustSucceed(t, err)

		var callers sync.WaitGroup
		for i := range 15 * time.Second / (service / 2) {
			callers.Go(func() { c.Get(m.deadline(time.Second), fmt.Sprint(int(i))) })
			time.Sleep(service / 2)
		}
		callers.Wait()

		mustSucceed(t, context.Cause(lock.Context()))
	})
}
