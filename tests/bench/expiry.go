package main

import (
	"math/rand/v2"
	"time"

	"pipelinedht/cmd/dht/loadgen"
)

// measureExpiry writes many keys that end within a minute. It prints what clients notice of that, who use
// other keys, and whether the memory comes back. And it reads keys whose time is over: none may be there.
func measureExpiry(b *bench) {
	nodes := b.startFull(false)
	all := servers(nodes...)
	clients := b.lightLoad(b.numbered(), all...)
	rest := &line{name: "at rest"}
	rest.samples = append(rest.samples, b.beside(clients, func() error { <-time.After(b.idle); return nil }))
	before := b.memory(all)

	begun := time.Now()
	b.fill(b.numbered(), all...) // shows how fast keys are written here
	each := time.Since(begun) / time.Duration(b.keys)
	// The first keys end when all are written.
	begun = time.Now()
	first := begun.Add(time.Duration(b.expireKeys) * each * 5 / 4)
	keys := loadgen.Numbered("session-", b.expireKeys)
	ends := make([]time.Time, (b.expireKeys+fillBatch-1)/fillBatch) // of each batch
	b.eachBatch(b.expireKeys, func(batch, from, upto int) error {
		ttl := time.Until(first.Add(b.expireWithin * time.Duration(batch) / time.Duration(len(ends)))).Truncate(time.Second)
		ttl = max(ttl, time.Second)
		err := b.putBatch(all[batch%3], keys, from, upto, ttl)
		ends[batch] = time.Now().Add(ttl + ttl/1000) // ends are rounded up by so much
		return err
	})
	b.printf("\nthree nodes, three copies, in memory: %d keys that end within %v, written in %.0f s\n",
		b.expireKeys, b.expireWithin, time.Since(begun).Seconds())
	full := b.memory(all)
	<-time.After(time.Until(first))

	read, there := 0, 0
	ending := &line{name: "while the keys end"}
	ending.samples = append(ending.samples, b.beside(clients, func() error {
		for time.Since(first) < b.expireWithin {
			time.Sleep(time.Millisecond)
			batch := rand.IntN(len(ends))
			if time.Until(ends[batch]) > 0 {
				continue
			}
			_, found, err := nodes[read%3].Get(string(keys.Append(nil, batch*fillBatch)))
			if err != nil {
				return err
			}
			read++
			if found {
				there++
			}
		}
		return nil
	}))
	b.reportBeside(rest, ending)
	b.printf("%d keys were read after their time: %d were there\n", read, there)
	<-time.After(b.idle)
	b.printf("memory: %.0f MB before, %.0f MB with the keys, %.0f MB %v after their end\n",
		float64(before)/1e6, float64(full)/1e6, float64(b.memory(all))/1e6, b.idle)
}
