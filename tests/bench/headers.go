package main

import (
	"bufio"
	"bytes"
	"os"
	"regexp"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// senders are the programs in httpapi/testdata/requests that keep their connections open.
var senders = []string{
	"curl", "go-client", "python-client", "javascript-client", "node-fetch", "chromium", "nginx", "haproxy", "opentelemetry",
}

// measureHeaders compares a node's CPU time for requests as real programs send them with that for the shortest ones.
// The node stands alone and keeps its keys in memory, so that little else hides the difference.
func measureHeaders(b *bench) {
	node := servers(harness.Start(b, "alone", b.nodeFlags()...))
	b.preload(b.numberedKeys(), node...)

	plain := &row{name: "plain GET", load: b.load(b.numberedKeys(), 1, node...), servers: node}
	rows := []*row{plain}
	for _, sender := range senders {
		if !b.isSelected(sender) {
			continue
		}
		captured, err := os.ReadFile(harness.Path(b, "httpapi/testdata/requests/"+sender+".http"))
		b.must(err)
		r := &row{name: "GET from " + sender, load: plain.load, servers: node}
		r.load.Protocol = replayProtocol{captured}
		rows = append(rows, r)
	}
	b.takeTurns(rows)

	b.printf("\n%-44s%12s%9s  CPU / that of a plain GET\n", "one node, in memory", "requests/s", "CPU us")
	for _, r := range rows {
		if r.median(func(s sample) float64 { return float64(s.Failures()) }) > 0 {
			b.Errorf("%s was refused", r.name)
		}
		b.printf("%-44s%12.0f%9.1f  %.2f\n", r.name, r.median(rate), r.median(cpuPerOp), r.ratio(cpuPerOp, plain))
	}
}

// replayProtocol sends GETs with the header fields of the first captured request.
type replayProtocol struct{ captured []byte }

// changingField matches up to the first character that is not the same in each request through a proxy or a tracer.
var changingField = regexp.MustCompile(`(?i)\n(X-Request-ID: |X-Real-IP: |X-Forwarded-For: |Traceparent: 00-)`)

// NewCodec implements loadgen.Protocol.
func (p replayProtocol) NewCodec(int, int) loadgen.Codec {
	head, _, _ := bytes.Cut(p.captured, []byte("\r\n\r\n"))
	afterKey := head[bytes.Index(head, []byte(" HTTP/")):]
	return &replayCodec{
		afterKey: append(bytes.Clone(afterKey), "\r\n\r\n"...),
		changing: changingField.FindAllIndex(afterKey, -1),
	}
}

type replayCodec struct {
	afterKey []byte
	changing [][]int // the matches of changingField
	sent     int
	request  []byte
}

// Request implements loadgen.Codec.
func (c *replayCodec) Request(_ loadgen.Op, key []byte, _ uint64) []byte {
	c.sent++
	for _, match := range c.changing {
		c.afterKey[match[1]] = '1' + byte(c.sent%2) // the node remembers only the last request
	}

	c.request = append(c.request[:0], "GET /db/"...)
	c.request = append(c.request, key...)
	c.request = append(c.request, c.afterKey...)
	return c.request
}

// Response implements loadgen.Codec.
func (c *replayCodec) Response(r *bufio.Reader) (int, error) { return loadgen.ReadResponse(r) }
