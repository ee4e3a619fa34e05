package main

import (
	"math/rand/v2"
	"time"

	"pipelinedht/cmd/dht/loadgen"
)

// measureExpiry writes many keys that end within a minute. It prints what clients notice of that, who use
// other keys, and whether the memory comes back. And it reads keys whose time is over: none may be there.
func measureExpiry(b *bench) {
	nodes := b.startPreloaded(false)
	all := servers(nodes...)
	clients := b.lightLoad(b.numberedKeys(), all...)
	baseline := &row{name: "at rest"}
	baseline.samples = append(baseline.samples, b.sampleDuring(clients, func() error { <-time.After(b.idleTime); return nil }))
	before := b.residentBytes(all)

	start := time.Now()
	b.preload(b.numberedKeys(), all...) // shows how fast keys are written here
	perKey := time.Since(start) / time.Duration(b.keys)
	// The first keys end when all are written.
	start = time.Now()
	firstExpiry := start.Add(time.Duration(b.expireKeys) * perKey * 5 / 4)
	keys := loadgen.Numbered("session-", b.expireKeys)
	expiries := make([]time.Time, (b.expireKeys+preloadBatchKeys-1)/preloadBatchKeys) // of each batch
	b.forEachBatch(b.expireKeys, func(batch, from, end int) error {
		ttl := time.Until(firstExpiry.Add(b.expireWithin * time.Duration(batch) / time.Duration(len(expiries)))).Truncate(time.Second)
		ttl = max(ttl, time.Second)
		err := b.putBatch(all[batch%3], keys, from, end, ttl)
		expiries[batch] = time.Now().Add(ttl + ttl/1000) // ends are rounded up by so much
		return err
	})
	b.printf("\nthree nodes, three copies, in memory: %d keys that end within %v, written in %.0f s\n",
		b.expireKeys, b.expireWithin, time.Since(start).Seconds())
	full := b.residentBytes(all)
	<-time.After(time.Until(firstExpiry))

	read, stale := 0, 0
	expiring := &row{name: "while the keys end"}
	expiring.samples = append(expiring.samples, b.sampleDuring(clients, func() error {
		for time.Since(firstExpiry) < b.expireWithin {
			time.Sleep(time.Millisecond)
			batch := rand.IntN(len(expiries))
			if time.Until(expiries[batch]) > 0 {
				continue
			}
			_, found, err := nodes[read%3].Get(string(keys.Append(nil, batch*preloadBatchKeys)))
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
	b.printf("%d keys were read after their time: %d were there\n", read, stale)
	<-time.After(b.idleTime)
	b.printf("memory: %.0f MB before, %.0f MB with the keys, %.0f MB %v after their end\n",
		float64(before)/1e6, float64(full)/1e6, float64(b.residentBytes(all))/1e6, b.idleTime)
}
