package main

import (
	"math/rand/v2"
	"path/filepath"
	"strings"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// measureList fills three nodes and reads pages of their keys, the first one and one in the middle, and then
// all keys.
func measureList(b *bench) {
	nodes := harness.Cluster(b, 3, b.nodeFlags()...)
	all := servers(nodes...)
	b.fill(loadgen.Numbered("key-", b.listKeys), all...)
	middle := string(loadgen.Numbered("key-", b.listKeys).Append(nil, b.listKeys/2))
	b.printf("\nthree nodes, in memory: %d keys in %d partitions\n%-44s%9s%9s%12s\n", b.listKeys, b.partitions, "", "ms", "CPU ms", "keys/s")
	for _, list := range []struct{ name, query string }{
		{"the first page of 1,000 keys", "limit=1000"},
		{"a page of 1,000 keys in the middle", "limit=1000&after=" + middle},
		{"the same with values", "limit=1000&values&after=" + middle},
		{"a page of a prefix that no key has", "limit=1000&prefix=nobody"},
		{"all keys", "prefix="},
		{"all keys with values", "values"},
	} {
		var took, used []float64
		var lines int
		for end := time.Now().Add(b.time); len(took) < b.rounds || time.Now().Before(end); {
			before, begun := b.cpuTime(all), time.Now()
			// CPU time is counted in hundredths of a second, so a sample has many pages.
			pages := 0
			for ; pages == 0 || time.Since(begun) < b.time/time.Duration(b.rounds); pages++ {
				a, err := nodes[0].Do("GET", "/db?"+list.query, nil)
				b.must(err)
				lines = strings.Count(a.Body, "\n")
			}
			took = append(took, time.Since(begun).Seconds()*1000/float64(pages))
			used = append(used, (b.cpuTime(all)-before).Seconds()*1000/float64(pages))
		}
		b.printf("%-44s%9.1f%9.1f%12.0f\n", list.name, median(took), median(used), float64(lines)/median(took)*1000)
	}
}

// backupValue is the size of the values that measureBackup saves. With 100,000 keys that makes 100 MB.
const backupValue = 1000

// measureBackup backs a cluster up and restores it, beside clients with a light load.
func measureBackup(b *bench) {
	b.valueBytes = backupValue
	nodes := b.startFull(false)
	all := servers(nodes...)
	clients := b.lightLoad(b.numbered(), all...)
	file := filepath.Join(harness.Dir(b, "backup"), "file")
	rest, saving, restoring := &line{name: "at rest"}, &line{name: "during the backup"}, &line{name: "while it is restored"}
	full := b.memory(all)
	var took []time.Duration
	run := func(args ...string) func() error {
		return func() error {
			begun := time.Now()
			if r := harness.ExecWithTimeout(b, time.Hour, "", append(args, file, "--addr", all[0].address)...); r.Exit != 0 {
				b.Fatalf("%v: %+v", args, r)
			}
			took = append(took, time.Since(begun))
			return nil
		}
	}
	// One round is enough: each lasts for many seconds.
	rest.samples = append(rest.samples, b.beside(clients, func() error { <-time.After(5 * b.time); return nil }))
	saving.samples = append(saving.samples, b.beside(clients, run("backup")))
	restoring.samples = append(restoring.samples, b.beside(clients, run("restore", "--overwrite")))
	b.printf("\nthree nodes, three copies, in memory: %.0f MB saved in %.1f s and restored in %.1f s; memory %.0f MB before and %.0f MB after\n",
		float64(b.keys*backupValue)/1e6, took[0].Seconds(), took[1].Seconds(), float64(full)/1e6, float64(b.memory(all))/1e6)
	b.reportBeside(rest, saving, restoring)
}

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
