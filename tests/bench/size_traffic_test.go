//go:build e2e

package main

import (
	"context"
	"testing"

	"pipelinedht/httpapi/client"
	"pipelinedht/tests/harness"
)

func TestTrafficCheckDetectsFaults(t *testing.T) {
	s, _ := newTinyBench(t)
	n := s.startNode("peer1", "", 1)
	d := newDataset("key-", 3*kilobyte, kilobyte)

	for _, c := range []struct {
		name  string
		fault func(*traffic) error
	}{
		{"none", func(*traffic) error { return nil }},
		{"an add is applied twice", func(*traffic) error { return incrementByAdd(n.Client, "/db/"+counterKey) }},
		{"a write is lost", func(*traffic) error { return n.Put(d.key(0), string(d.value(nil, 0, 0))) }},
		{"a key is lost", func(*traffic) error { return n.Delete(d.key(2)) }},
		{"a request fails", func(clients *traffic) error {
			clients.killedPort.Store(int64(n.Port + 1))
			_ = clients.request(t.Context(), func(ctx context.Context) error {
				_, _, err := clients.client.Add(ctx, d.key(0), 1, client.AddOptions{}) // fails: the value is not a number
				return err
			})
			return nil
		}},
	} {
		s.loadDataset(d, n)
		harness.Must(t, n.Put(counterKey, "0"))
		clients := s.startTraffic(d, n)
		clients.write(t.Context(), 0)
		clients.stop()

		harness.Must(t, c.fault(clients))
		if failed := fails(t, s, func(s *sizeBench) { s.checkData(clients) }); failed != (c.name != "none") {
			t.Errorf("%s: the run failed: %t", c.name, failed)
		}
	}
}
