package main

import (
	"encoding/json"
	"fmt"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// measureEtcdAtSize compares with three members of etcd, whose quota is raised to the 8 GiB that etcd suggests
// as its maximum.
func measureEtcdAtSize(s *sized) {
	if !s.announcePeer("etcd") {
		return
	}
	f := s.filled(3, "", s.data)
	etcd := s.startEtcd("--quota-backend-bytes", fmt.Sprint(8<<30))
	s.compareAtSize("etcd", etcdJSON{}, etcd, f, func() {
		clients := make([]*harness.Client, len(etcd))
		for i, member := range etcd {
			clients[i] = harness.NewClient(member.address)
			defer clients[i].Close()
		}
		s.eachBatch(f.data.Count(), func(batch, from, upto int) (err error) {
			for ; from < upto && err == nil; from += together {
				err = putInEtcd(clients[batch%len(clients)], f.data, from, min(from+together, upto))
			}
			return err
		})
	})
}

// putInEtcd puts a range of keys in one transaction.
func putInEtcd(c *harness.Client, d dataset, from, upto int) error {
	var puts []any
	for number := from; number < upto; number++ {
		puts = append(puts, map[string]any{"request_put": map[string][]byte{"key": d.Append(nil, number), "value": d.value(nil, number, 0)}})
	}
	body, err := json.Marshal(map[string]any{"success": puts})
	if err == nil {
		_, err = c.Do("POST", "/v3/kv/txn", body)
	}
	if err != nil {
		return fmt.Errorf("etcd has taken about %v: %w", amount(from*d.valueBytes), err)
	}
	return nil
}

// measureNATSAtSize compares with a bucket of NATS: see measureNATS.
func measureNATSAtSize(s *sized) {
	if !s.announcePeer("nats-server") {
		return
	}
	f, members := s.filled(3, "", s.data), s.startNATS()
	s.compareAtSize("NATS", nats{}, members, f, func() {
		l, taken := s.load(consecutive{f.data}, 0, members...), 0
		l.Protocol, l.Connections = pipelined{nats{}}, 4*len(members)
		if err := l.Each(s.ctx, loadgen.Put, func(done int) { taken = done * together }); err != nil {
			s.Fatalf("NATS has taken about %v: %.200v", amount(taken*f.data.valueBytes), err)
		}
	})
}

// consecutive gives the keys in groups for a pipeline, each key once.
type consecutive struct{ loadgen.Keys }

// Count implements loadgen.Keys.
func (k consecutive) Count() int { return k.Keys.Count() / together }

// Append implements loadgen.Keys.
func (k consecutive) Append(to []byte, group int) []byte {
	for i := range together {
		to = k.Keys.Append(to, group*together+i)
	}
	return to
}

// compareAtSize fills a peer, and compares the workloads A, B and C. E is left out: NATS has no scans. The peer
// has no memory limit, and its clients ask any member. Ours ask any node, and then each key's primary, as the Go
// client does. In that line each node has its own popular keys.
func (s *sized) compareAtSize(name string, dialect loadgen.Protocol, theirs []server, f filled, fill func()) {
	s.Helper()
	begun := time.Now()
	fill()
	s.awaitCompacted(theirs...)
	s.printf("loaded %v into %s: %.0f s\n", f.data.size(), name, time.Since(begun).Seconds())
	own := s.keysByPrimary(f)
	for _, w := range workloads() {
		if w.scans {
			continue
		}
		peer := &line{name: name, load: s.ycsbLoad(w, dialect, f.data, theirs), servers: theirs}
		anyNode, routed := s.ycsbLine("three nodes, at any node", w, f), s.ycsbLine("three nodes, at the primary", w, f)
		for i := range routed.load.Targets {
			routed.load.Targets[i].Keys = scrambled{own[i]}
		}
		anyNode.against, routed.against = []*line{peer}, []*line{peer}
		s.report(fmt.Sprintf("YCSB %s, %v, fsynced", w.name, f.data.size()), peer, anyNode, routed)
	}
}

// subset is some of the keys.
type subset struct {
	all     loadgen.Keys
	numbers []int
}

func (k subset) Count() int                          { return len(k.numbers) }
func (k subset) Append(to []byte, number int) []byte { return k.all.Append(to, k.numbers[number]) }

// keysByPrimary returns the keys that each node is primary for.
func (s *sized) keysByPrimary(f filled) []subset {
	s.Helper()
	primaries, own := s.primaries(f.nodes), make([]subset, len(f.nodes))
	for p, number := range f.data.inLoadOrder(len(primaries)) {
		k := &own[primaries[p]]
		k.all, k.numbers = f.data, append(k.numbers, number)
	}
	return own
}
