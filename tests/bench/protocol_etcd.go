package main

import (
	"bufio"
	"encoding/base64"
	"encoding/binary"
	"fmt"

	"pipelinedht/cmd/dht/loadgen"
)

// etcdJSON is etcd's HTTP/JSON gateway: put, and linearizable range of one key. Keys and values travel in
// base64. The range of a missing key succeeds and is empty.
type etcdJSON struct{}

// NewCodec implements loadgen.Protocol.
func (etcdJSON) NewCodec(keyBytes, valueBytes int) loadgen.Codec {
	s := &etcdSpeaker{value: loadgen.RandomValue(valueBytes)}
	key := base64.StdEncoding.EncodeToString(make([]byte, keyBytes))
	s.get = etcdRequest("range", `{"key":"`+key+`"}`)
	s.put = etcdRequest("put", `{"key":"`+key+`","value":"`+base64.StdEncoding.EncodeToString(s.value)+`"}`)
	s.put.valueAt = s.put.keyAt + len(key) + len(`","value":"`)
	return s
}

func etcdRequest(call, body string) prepared {
	head := fmt.Sprintf("POST /v3/kv/%s HTTP/1.1\r\nHost: load\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n", call, len(body))
	return prepared{bytes: []byte(head + body), keyAt: len(head) + len(`{"key":"`)}
}

type etcdSpeaker struct {
	value    []byte
	get, put prepared
}

// Request implements loadgen.Codec.
func (s *etcdSpeaker) Request(op loadgen.Op, key []byte, stamp uint64) []byte {
	r := &s.get
	if op == loadgen.Put {
		r = &s.put
		binary.LittleEndian.PutUint64(s.value, stamp)
		const stamped = 9 // bytes: whole groups of base64, with the stamp in them
		base64.StdEncoding.Encode(r.bytes[r.valueAt:], s.value[:min(stamped, len(s.value))])
	}
	base64.StdEncoding.Encode(r.bytes[r.keyAt:], key)
	return r.bytes
}

// Response implements loadgen.Codec.
func (s *etcdSpeaker) Response(r *bufio.Reader) (int, error) { return loadgen.ReadResponse(r) }
