package main

import (
	"fmt"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// rangeKeys is how many keys each listing of measureRanges has.
const rangeKeys = 20

// measureRanges compares the last keys of a prefix with its first, and counts the bytes of short ranges.
func measureRanges(b *bench) {
	b.connections = min(b.connections, 8)
	deleted := min(b.keys, maxDoneJobs)
	node := harness.StartSpec(b, harness.Spec{Name: "peer1", Durable: true, Args: b.nodeFlags()})
	all := servers(node)
	b.preload(loadgen.Numbered("log/", max(b.listKeys, rangeKeys)), all...)

	stack := loadgen.Numbered("stack/", 2*rangeKeys+deleted)
	b.preload(stack, all...)
	b.deleteKeys(stack, 2*rangeKeys, deleted, all[0])

	first := b.listRow("first 20", "log/", rangeKeys, all)
	last := b.listRow("last 20", "log/&reverse", rangeKeys, all)
	behind := b.listRow(fmt.Sprintf("last 20 behind %d deletes", deleted), "stack/&reverse", rangeKeys, all)
	b.report(fmt.Sprintf("one node, on disk, %d keys", b.listKeys), first, last, behind)
	for _, r := range []*row{last, behind} {
		b.printf("CPU of the %s / the first 20: %.2f\n", r.name, r.ratio(cpuPerOp, first))
	}

	b.valueBytes = 1000
	documents := loadgen.Numbered("documents/", 1000)
	b.preload(documents, all...)
	for _, query := range []string{fmt.Sprint("reverse&limit=", rangeKeys), "before=" + string(documents.Append(nil, rangeKeys))} {
		resp, err := node.Do("GET", "/db?values&prefix=documents/&"+query, nil)
		b.must(err)
		b.printf("20 documents of 1 kB with %s: %d bytes\n", query, len(resp.Body))
	}
}
