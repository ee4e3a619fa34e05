package main

import (
	"strings"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// measureList times listings on three nodes: the first page, a page in the middle, and all keys.
func measureList(b *bench) {
	nodes := harness.Cluster(b, 3, b.nodeFlags()...)
	all := servers(nodes...)
	b.preload(loadgen.Numbered("key-", b.listKeys), all...)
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
		for deadline := time.Now().Add(b.roundTime); len(took) < b.rounds || time.Now().Before(deadline); {
			before := b.cpuTime(all)
			start := time.Now()
			// One page can be too short to measure, so a sample averages many.
			pages := 0
			for ; pages == 0 || time.Since(start) < b.roundTime/time.Duration(b.rounds); pages++ {
				resp, err := nodes[0].Do("GET", "/db?"+list.query, nil)
				b.must(err)
				lines = strings.Count(resp.Body, "\n")
			}
			took = append(took, time.Since(start).Seconds()*1000/float64(pages))
			used = append(used, (b.cpuTime(all)-before).Seconds()*1000/float64(pages))
		}

		b.printf("%-44s%9.1f%9.1f%12.0f\n", list.name, median(took), median(used), float64(lines)/median(took)*1000)
	}
}
