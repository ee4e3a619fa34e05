package main

import (
	"bufio"
	"encoding/base64"
	"encoding/binary"
	"fmt"

	"pipelinedht/cmd/dht/loadgen"
)

// etcdProtocol is etcd's HTTP/JSON gateway: a put, and a linearizable range of one key. Keys and values are in base64.
// The range of a missing key succeeds with an empty result.
type etcdProtocol struct{}

// NewCodec implements loadgen.Protocol.
func (etcdProtocol) NewCodec(keyBytes, valueBytes int) loadgen.Codec {
	c := &etcdCodec{value: loadgen.RandomValue(valueBytes)}
	key := base64.StdEncoding.EncodeToString(make([]byte, keyBytes))
	c.get = etcdTemplate("range", `{"key":"`+key+`"}`)
	c.put = etcdTemplate("put", `{"key":"`+key+`","value":"`+base64.StdEncoding.EncodeToString(c.value)+`"}`)
	c.put.valueOffset = c.put.keyOffset + len(key) + len(`","value":"`)
	return c
}

func etcdTemplate(method, body string) template {
	head := fmt.Sprintf("POST /v3/kv/%s HTTP/1.1\r\nHost: load\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n", method, len(body))
	return template{bytes: []byte(head + body), keyOffset: len(head) + len(`{"key":"`)}
}

type etcdCodec struct {
	value    []byte
	get, put template
}

// Request implements loadgen.Codec.
func (c *etcdCodec) Request(op loadgen.Op, key []byte, nonce uint64) []byte {
	r := &c.get
	if op == loadgen.Put {
		r = &c.put
		binary.LittleEndian.PutUint64(c.value, nonce)
		const nonceLen = 9 // the nonce, rounded up to whole base64 groups of three bytes
		base64.StdEncoding.Encode(r.bytes[r.valueOffset:], c.value[:min(nonceLen, len(c.value))])
	}
	base64.StdEncoding.Encode(r.bytes[r.keyOffset:], key)
	return r.bytes
}

// Response implements loadgen.Codec.
func (c *etcdCodec) Response(r *bufio.Reader) (int, error) { return loadgen.ReadResponse(r) }
