package main

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// numbered are the keys that fill a cluster for requests.
func (b *bench) numbered() loadgen.Keys { return loadgen.Numbered("key-", b.keys) }

// nodeFlags returns the flags that every node gets, behind some others.
func (b *bench) nodeFlags(others ...string) []string {
	return append(others, "--log-level", "warn", "--partitions", strconv.Itoa(b.partitions))
}

// startFull starts three nodes and fills them with the numbered keys.
func (b *bench) startFull(durable bool, args ...string) []*harness.Node {
	b.Helper()
	args = b.nodeFlags(args...)
	start := harness.Cluster
	if durable {
		start = harness.DurableCluster
	}
	nodes := start(b, 3, args...)
	b.fill(b.numbered(), servers(nodes...)...)
	return nodes
}

// keysOf returns the keys that a node is primary for.
func (b *bench) keysOf(n *harness.Node) loadgen.Keys {
	b.Helper()
	keys, err := n.Keys()
	b.must(err)
	return loadgen.Listed(keys)
}

// fill puts all keys through all servers, in batches.
func (b *bench) fill(keys loadgen.Keys, into ...server) {
	b.Helper()
	b.eachBatch(keys.Count(), func(batch, from, upto int) error {
		return b.putBatch(into[batch%len(into)], keys, from, upto, 0)
	})
}

// eachBatch puts so many keys together, or fewer if their values are large.
const (
	fillBatch = 1000
	fillBytes = 4 << 20
)

// eachBatch calls f with the number of each batch of so many keys, and its bounds. Eight run at a time.
func (b *bench) eachBatch(count int, f func(batch, from, upto int) error) {
	b.Helper()
	group, ctx := errgroup.WithContext(b.ctx)
	group.SetLimit(8)
	size := min(fillBatch, max(1, fillBytes/b.valueBytes))
	for from := 0; from < count && ctx.Err() == nil; from += size {
		group.Go(func() error { return f(from/size, from, min(from+size, count)) })
	}
	b.must(group.Wait())
}

// putBatch puts the keys of one batch, which live for ttl; 0: for ever.
func (b *bench) putBatch(into server, keys loadgen.Keys, from, upto int, ttl time.Duration) error {
	value := base64.RawStdEncoding.EncodeToString(loadgen.RandomValue(b.valueBytes))[:b.valueBytes]
	var lines bytes.Buffer
	for i := from; i < upto; i++ {
		fmt.Fprintf(&lines, `{"key":"%s","value":"%s"`, keys.Append(nil, i), value)
		if ttl > 0 {
			fmt.Fprintf(&lines, `,"ttl":%d`, ttl/time.Second)
		}
		lines.WriteString("}\n")
	}
	return b.postBatch(into, lines.Bytes())
}

// postBatch sends the lines of a batch. It is an error if one of them fails.
func (b *bench) postBatch(into server, lines []byte) error {
	request, err := http.NewRequestWithContext(b.ctx, "POST", "http://"+into.address+"/db", bytes.NewReader(lines))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/x-ndjson")
	request.Header.Set("Prefer", "return=minimal") // only lines that failed are answered
	resp, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	failed, err := io.ReadAll(resp.Body)
	if err == nil && (resp.StatusCode != http.StatusOK || len(failed) > 0) {
		err = fmt.Errorf("a batch of %d bytes: %s, %.200s", len(lines), resp.Status, failed)
	}
	return err
}
