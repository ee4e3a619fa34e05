package main

import (
	"encoding/binary"

	"pipelinedht/cmd/dht/loadgen"
)

// template is a request whose key and value are overwritten in place.
type template struct {
	bytes       []byte
	keyOffset   int
	valueOffset int // 0: it has no value
}

// templateEncoder writes requests in a dialect with plain keys and values.
type templateEncoder struct{ get, put template }

// Request implements loadgen.Codec.
func (e *templateEncoder) Request(op loadgen.Op, key []byte, nonce uint64) []byte {
	t := &e.get
	if op == loadgen.Put {
		t = &e.put
		binary.LittleEndian.PutUint64(t.bytes[t.valueOffset:], nonce)
	}
	copy(t.bytes[t.keyOffset:], key)
	return t.bytes
}
