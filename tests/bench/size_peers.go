package main

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// measureEtcdAtSize compares with three members of etcd, whose quota is raised to the 8 GiB that etcd suggests
// as its maximum.
func measureEtcdAtSize(s *sizeBench) {
	if !s.reportPeerVersion("etcd") {
		return
	}
	f := s.fixture(3, "", s.data)
	etcd := s.startEtcd("--quota-backend-bytes", fmt.Sprint(8<<30))
	s.compareAtSize("etcd", etcdProtocol{}, etcd, f, func() { s.fillEtcd(etcd, f.data) })
}

// fillEtcd loads a dataset in the same order as loadDataset.
func (b *bench) fillEtcd(etcd []server, d dataset) {
	b.Helper()
	clients := make([]*harness.Client, len(etcd))
	for i, member := range etcd {
		clients[i] = harness.NewClient(member.address)
		defer clients[i].Close()
	}
	order := d.loadOrder()
	b.forEachBatch(len(order), func(batch, from, end int) error {
		for numbers := range slices.Chunk(order[from:end], batchSize) {
			if err := putInEtcd(clients[batch%len(clients)], d, numbers); err != nil {
				return fmt.Errorf("etcd has taken about %v: %w", byteSize(from*d.valueBytes), err)
			}
		}
		return nil
	})
}

// putInEtcd puts keys in one transaction.
func putInEtcd(c *harness.Client, d dataset, numbers []int) error {
	var puts []any
	for _, number := range numbers {
		puts = append(puts, map[string]any{"request_put": map[string][]byte{"key": d.Append(nil, number), "value": d.value(nil, number, 0)}})
	}
	body, err := json.Marshal(map[string]any{"success": puts})
	if err == nil {
		_, err = c.Do("POST", "/v3/kv/txn", body)
	}
	return err
}

// measureNATSAtSize compares with a bucket of NATS: see measureNATS.
func measureNATSAtSize(s *sizeBench) {
	if !s.reportPeerVersion("nats-server") {
		return
	}
	f, members := s.fixture(3, "", s.data), s.startNATS()
	s.compareAtSize("NATS", natsProtocol{}, members, f, func() {
		l, loaded := s.load(consecutiveKeys{f.data}, 0, members...), 0
		l.Protocol, l.Connections = pipelinedProtocol{natsProtocol{}}, 4*len(members)
		if err := l.Each(s.ctx, loadgen.Put, func(done int) { loaded = done * batchSize }); err != nil {
			s.Fatalf("NATS has taken about %v: %.200v", byteSize(loaded*f.data.valueBytes), err)
		}
	})
}

// consecutiveKeys groups the keys into pipelines of batchSize, so that each key occurs once.
type consecutiveKeys struct{ loadgen.Keys }

// Count implements loadgen.Keys.
func (k consecutiveKeys) Count() int { return k.Keys.Count() / batchSize }

// Append implements loadgen.Keys.
func (k consecutiveKeys) Append(dst []byte, group int) []byte {
	for i := range batchSize {
		dst = k.Keys.Append(dst, group*batchSize+i)
	}
	return dst
}

// compareAtSize fills a peer, and compares the workloads A, B and C. E is omitted, because NATS has no scans. The peer
// has no memory limit, and its clients send to any member. Ours get two rows: to any node, and routed to each key's
// primary as the Go client does. In the routed row each node has its own hot keys.
func (s *sizeBench) compareAtSize(name string, protocol loadgen.Protocol, theirs []server, f fixture, fill func()) {
	s.Helper()
	start := time.Now()
	fill()
	s.awaitCompacted(theirs...)
	s.printf("loaded %v into %s: %.0f s\n", f.data.size(), name, time.Since(start).Seconds())

	own := s.keysByPrimary(f)
	for _, w := range s.workloads() {
		if w.scans {
			continue
		}

		peer := &row{name: name, load: s.ycsbLoad(w, protocol, f.data, theirs), servers: theirs}
		anyNode := s.ycsbRow("three nodes, at any node", w, f)
		routed := s.ycsbRow("three nodes, at the primary", w, f)
		for i := range routed.load.Targets {
			routed.load.Targets[i].Keys = scrambledKeys{own[i]}
		}
		anyNode.baselines, routed.baselines = []*row{peer}, []*row{peer}
		s.report(fmt.Sprintf("YCSB %s, %v, fsynced", w.name, f.data.size()), peer, anyNode, routed)
	}
}

// keySubset is the keys of all that have the given numbers.
type keySubset struct {
	all     loadgen.Keys
	numbers []int
}

func (k keySubset) Count() int                           { return len(k.numbers) }
func (k keySubset) Append(dst []byte, number int) []byte { return k.all.Append(dst, k.numbers[number]) }

// keysByPrimary returns the keys that each node is primary for.
func (s *sizeBench) keysByPrimary(f fixture) []keySubset {
	s.Helper()
	primaries, own := s.primaries(f.nodes), make([]keySubset, len(f.nodes))
	for number := range f.data.Count() {
		p := harness.PartitionOf(f.data.key(number), len(primaries))
		k := &own[primaries[p]]
		k.all, k.numbers = f.data, append(k.numbers, number)
	}
	return own
}
