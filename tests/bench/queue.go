package main

import (
	"bytes"
	"fmt"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// maxDoneJobs is about as many deleted keys as stay in the index without a compaction.
const maxDoneJobs = 30_000

// measureQueue compares the listing of a fresh queue with that of queues whose jobs are mostly done and deleted. Each
// queue has ten jobs left.
func measureQueue(b *bench) {
	b.connections = min(b.connections, 8)
	done := min(b.keys, maxDoneJobs)
	node := servers(harness.StartSpec(b, harness.Spec{Name: "peer1", Durable: true, Args: b.nodeFlags()}))

	fresh := b.queueRow("fresh queue", "fresh/", node, 0, 0)
	consumed := b.queueRow("consumed queue", "consumed/", node, 0, done)
	stuck := b.queueRow("queue with a stuck first job", "stuck/", node, 1, done)
	b.report(fmt.Sprintf("one node, on disk, %d jobs done", done), fresh, consumed, stuck)

	for _, r := range []*row{consumed, stuck} {
		b.printf("CPU of listing a %s / a fresh one: %.2f\n", r.name, r.ratio(cpuPerOp, fresh))
	}
}

// queueRow fills a queue, deletes the jobs that follow the stuck ones, and returns a row that lists the rest.
func (b *bench) queueRow(name, prefix string, node []server, stuck, done int) *row {
	jobs := loadgen.Numbered(prefix, done+keysPerPrefix)
	b.preload(jobs, node...)
	b.deleteKeys(jobs, stuck, done, node[0])
	return b.listRow(name, prefix, keysPerPrefix, node)
}

// deleteKeys deletes count keys, from the one with the index first on.
func (b *bench) deleteKeys(keys loadgen.Keys, first, count int, node server) {
	b.forEachBatch(count, func(_, from, end int) error {
		var lines bytes.Buffer
		for i := from; i < end; i++ {
			fmt.Fprintf(&lines, `{"op":"delete","key":"%s"}`+"\n", keys.Append(nil, first+i))
		}
		return b.postBatch(node, lines.Bytes())
	})
}

// listRow returns a row that lists the same page again and again. Further parameters may follow the prefix.
func (b *bench) listRow(name, prefix string, limit int, nodes []server) *row {
	request := ourListing.request(fmt.Sprint(prefix, "&limit=", limit))
	protocol := listProtocol{keys: limit, marker: ourListing.marker, request: func(string) []byte { return request }}
	return b.readRow(name, protocol, nodes)
}
