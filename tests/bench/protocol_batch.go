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

// batches has clients put or get several keys with one POST /db.
type batches struct{}

// NewCodec implements loadgen.Protocol.
func (batches) NewCodec(keyBytes, valueBytes int) loadgen.Codec {
	const stamp = "01234567"
	s := &batchSpeaker{keyBytes: keyBytes / together}
	before, key := `{"key":"`, strings.Repeat("k", s.keyBytes)
	s.get.prepare("get", before, key+"\"}\n", 0)
	s.put.prepare("put", before, key+`","value":"`+stamp+strings.Repeat("v", valueBytes-len(stamp))+"\"}\n", len(key+`","value":"`))
	return s
}

type batchSpeaker struct {
	keyBytes int
	get, put preparedBatch
	body     bytes.Buffer
}

// preparedBatch is a request in which keys and values are overwritten in place.
type preparedBatch struct {
	prepared     // the places are counted in the first line
	line     int // length of each
}

func (p *preparedBatch) prepare(op, before, after string, valueAt int) {
	p.line = len(before + after)
	head := fmt.Sprintf("POST /db?op=%s HTTP/1.1\r\nHost: load\r\nContent-Type: application/x-ndjson\r\nContent-Length: %d\r\n\r\n", op, together*p.line)
	p.bytes, p.keyAt = []byte(head+strings.Repeat(before+after, together)), len(head+before)
	if valueAt > 0 {
		p.valueAt = p.keyAt + valueAt
	}
}

// Request implements loadgen.Codec.
func (s *batchSpeaker) Request(op loadgen.Op, keys []byte, stamp uint64) []byte {
	r := &s.get
	if op == loadgen.Put {
		r = &s.put
	}
	var value [4]byte
	binary.LittleEndian.PutUint32(value[:], uint32(stamp))
	for i := range together {
		line := r.bytes[i*r.line:]
		copy(line[r.keyAt:], keys[i*s.keyBytes:][:s.keyBytes])
		if r.valueAt > 0 {
			hex.Encode(line[r.valueAt:], value[:])
		}
	}
	return r.bytes
}

// Response implements loadgen.Codec. Like those to a pipeline, each answer is looked at.
func (s *batchSpeaker) Response(r *bufio.Reader) (int, error) {
	s.body.Reset()
	status, err := loadgen.ReadBody(r, &s.body)
	if status == loadgen.StatusOK && bytes.Count(s.body.Bytes(), []byte(`{"status":200,"`)) != together {
		status = http.StatusServiceUnavailable
	}
	return status, err
}

// pipelined has clients send requests for several keys before they read the answers.
type pipelined struct{ loadgen.Protocol }

// NewCodec implements loadgen.Protocol.
func (d pipelined) NewCodec(keyBytes, valueBytes int) loadgen.Codec {
	return &pipelinedSpeaker{Codec: d.Protocol.NewCodec(keyBytes/together, valueBytes)}
}

type pipelinedSpeaker struct {
	loadgen.Codec
	requests []byte
}

// Request implements loadgen.Codec.
func (s *pipelinedSpeaker) Request(op loadgen.Op, keys []byte, stamp uint64) []byte {
	s.requests = s.requests[:0]
	for key := range slices.Chunk(keys, len(keys)/together) {
		s.requests = append(s.requests, s.Codec.Request(op, key, stamp)...)
	}
	return s.requests
}

// Response implements loadgen.Codec.
func (s *pipelinedSpeaker) Response(r *bufio.Reader) (status int, err error) {
	for i := 0; i < together && err == nil && (i == 0 || status == loadgen.StatusOK); i++ {
		status, err = s.Codec.Response(r)
	}
	return status, err
}
