package main

import (
	"math"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

func measureExpiry(b *bench) {
	measureMassExpiry(b)
	measureExpiryUnderWriters(b)
}

// measureMassExpiry writes many keys that all expire within -expire-within. It prints the impact on clients of other keys,
// whether the memory is released, and how many reads returned an expired key, which should be none.
func measureMassExpiry(b *bench) {
	nodes := b.startPreloaded(false)
	all := servers(nodes...)
	clients := b.lightLoad(b.numberedKeys(), all...)

	baseline := &row{name: "at rest"}
	baseline.samples = append(baseline.samples, b.sampleDuring(clients, func() error { <-time.After(b.idleTime); return nil }))
	before := b.residentBytes(all)

	start := time.Now()
	b.preload(b.numberedKeys(), all...) // calibrates the write rate
	perKey := time.Since(start) / time.Duration(b.keys)

	// The first keys should expire only after the last ones are written.
	start = time.Now()
	firstExpiry := start.Add(time.Duration(b.expireKeys) * perKey * 5 / 4)
	keys := loadgen.Numbered("session-", b.expireKeys)
	expiries := make([]time.Time, (b.expireKeys+b.batchKeys()-1)/b.batchKeys()) // by batch
	b.forEachBatch(b.expireKeys, func(batch, from, end int) error {
		ttl := time.Until(firstExpiry.Add(b.expireWithin * time.Duration(batch) / time.Duration(len(expiries)))).Truncate(time.Second)
		ttl = max(ttl, time.Second)
		err := b.putBatch(all[batch%3], keys, from, end, ttl)
		expiries[batch] = time.Now().Add(ttl + ttl/1000) // the server rounds an expiry up by at most a thousandth of the TTL
		return err
	})

	b.printf("\nthree nodes, three replicas, in memory: %d keys that expire within %v, written in %.0f s\n",
		b.expireKeys, b.expireWithin, time.Since(start).Seconds())
	full := b.residentBytes(all)
	<-time.After(time.Until(firstExpiry))

	read, stale := 0, 0
	expiring := &row{name: "while the keys expire"}
	expiring.samples = append(expiring.samples, b.sampleDuring(clients, func() error {
		for time.Since(firstExpiry) < b.expireWithin {
			time.Sleep(time.Millisecond)
			batch := rand.IntN(len(expiries))
			if time.Until(expiries[batch]) > 0 {
				continue
			}

			_, found, err := nodes[read%3].Get(string(keys.Append(nil, batch*b.batchKeys())))
			if err != nil {
				return err
			}
			read++
			if found {
				stale++
			}
		}
		return nil
	}))

	b.reportImpact(baseline, expiring)
	b.printf("%d keys were read after their expiry: %d were found\n", read, stale)
	<-time.After(b.idleTime)
	b.printf("memory: %.0f MB before, %.0f MB with the keys, %.0f MB %v after their expiry\n",
		float64(before)/1e6, float64(full)/1e6, float64(b.residentBytes(all))/1e6, b.idleTime)

	for _, n := range nodes { // so that they take no CPU from the next measure
		n.Kill()
	}
}

// measureExpiryUnderWriters writes batches of short-lived keys at full rate, for -expire-within. It prints how many have
// expired by then, beside those that were due.
func measureExpiryUnderWriters(b *bench) {
	const writers, ttl = 2, 2 * time.Second
	nodes := b.startPreloaded(true)
	all := servers(nodes...)
	keys := loadgen.Numbered("session-", math.MaxInt)
	before := b.replicatedWrites(nodes)

	end := time.Now().Add(b.expireWithin)
	var written, due atomic.Int64
	var group errgroup.Group
	for i := range writers {
		group.Go(func() error {
			for size := b.batchKeys(); time.Now().Before(end); {
				last := int(written.Add(int64(size)))
				if err := b.putBatch(all[i], keys, last-size, last, ttl); err != nil {
					return err
				}
				if time.Until(end) >= ttl {
					due.Add(int64(size))
				}
			}
			return nil
		})
	}
	b.must(group.Wait())

	// A request for the keys would itself delete them. But every write that was no put was an expiry.
	expired := b.replicatedWrites(nodes) - before - float64(written.Load())
	b.printf("\nthree nodes, three replicas, fsynced: %d clients have written %d keys with a TTL of %v, in batches, in %v\n",
		writers, written.Load(), ttl, b.expireWithin)
	b.printf("expired keys / those due: %.2f\n", expired/float64(due.Load()))
}

// replicatedWrites returns how many writes the nodes have made as primaries, if each has all partitions.
func (b *bench) replicatedWrites(nodes []*harness.Node) (writes float64) {
	for _, n := range nodes {
		sent, err := n.Metric("dht_entries_sent_total")
		b.must(err)
		writes += sent / float64(len(nodes)-1)
	}
	return writes
}
