package main

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"pipelinedht/cmd/dht/loadgen"
)

// batchProtocol puts or gets batchSize keys with one POST /db. Its keys come from keyBatches.
type batchProtocol struct{}

// NewCodec implements loadgen.Protocol.
func (batchProtocol) NewCodec(keyBytes, valueBytes int) loadgen.Codec {
	const nonce = "01234567"
	c := &batchCodec{keyBytes: keyBytes / batchSize}
	before, key := `{"key":"`, strings.Repeat("k", c.keyBytes)
	c.get.prepare("get", before, key+"\"}\n", 0)
	c.put.prepare("put", before, key+`","value":"`+nonce+strings.Repeat("v", valueBytes-len(nonce))+"\"}\n", len(key+`","value":"`))
	return c
}

type batchCodec struct {
	keyBytes int
	get, put batchTemplate
	body     bytes.Buffer
}

// batchTemplate is a template whose body has batchSize lines of equal length.
type batchTemplate struct {
	template  // the offsets are those of the first line
	lineBytes int
}

func (p *batchTemplate) prepare(op, before, after string, valueAt int) {
	p.lineBytes = len(before + after)
	head := fmt.Sprintf("POST /db?op=%s HTTP/1.1\r\nHost: load\r\nContent-Type: application/x-ndjson\r\nContent-Length: %d\r\n\r\n", op, batchSize*p.lineBytes)
	p.bytes, p.keyOffset = []byte(head+strings.Repeat(before+after, batchSize)), len(head+before)
	if valueAt > 0 {
		p.valueOffset = p.keyOffset + valueAt
	}
}

// Request implements loadgen.Codec.
func (c *batchCodec) Request(op loadgen.Op, keys []byte, nonce uint64) []byte {
	r := &c.get
	if op == loadgen.Put {
		r = &c.put
	}
	var value [4]byte
	binary.LittleEndian.PutUint32(value[:], uint32(nonce))
	for i := range batchSize {
		line := r.bytes[i*r.lineBytes:]
		copy(line[r.keyOffset:], keys[i*c.keyBytes:][:c.keyBytes])
		if r.valueOffset > 0 {
			hex.Encode(line[r.valueOffset:], value[:])
		}
	}
	return r.bytes
}

// Response implements loadgen.Codec. It checks the status of every operation, as pipelinedCodec does.
func (c *batchCodec) Response(r *bufio.Reader) (int, error) {
	c.body.Reset()
	status, err := loadgen.ReadBody(r, &c.body)
	if status == loadgen.StatusOK && bytes.Count(c.body.Bytes(), []byte(`{"status":200,"`)) != batchSize {
		status = http.StatusServiceUnavailable
	}
	return status, err
}

// pipelinedProtocol sends batchSize requests of another protocol before it reads their responses.
type pipelinedProtocol struct{ loadgen.Protocol }

// NewCodec implements loadgen.Protocol.
func (p pipelinedProtocol) NewCodec(keyBytes, valueBytes int) loadgen.Codec {
	return &pipelinedCodec{Codec: p.Protocol.NewCodec(keyBytes/batchSize, valueBytes)}
}

type pipelinedCodec struct {
	loadgen.Codec
	requests []byte
}

// Request implements loadgen.Codec.
func (c *pipelinedCodec) Request(op loadgen.Op, keys []byte, nonce uint64) []byte {
	c.requests = c.requests[:0]
	for key := range slices.Chunk(keys, len(keys)/batchSize) {
		c.requests = append(c.requests, c.Codec.Request(op, key, nonce)...)
	}
	return c.requests
}

// Response implements loadgen.Codec.
func (c *pipelinedCodec) Response(r *bufio.Reader) (status int, err error) {
	for i := 0; i < batchSize && err == nil && (i == 0 || status == loadgen.StatusOK); i++ {
		status, err = c.Codec.Response(r)
	}
	return status, err
}
