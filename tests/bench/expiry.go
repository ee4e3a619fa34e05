package main

import (
	"math/rand/v2"
	"time"

	"pipelinedht/cmd/dht/loadgen"
)

// measureExpiry writes many keys that all expire within -expire-within. It prints the impact on clients of other keys,
// whether the memory is released, and how many reads returned an expired key, which should be none.
func measureExpiry(b *bench) {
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
}
