package main

import (
	"encoding/binary"

	"pipelinedht/cmd/dht/loadgen"
)

// template is an encoded request whose key and value are overwritten in place, so that sending it allocates nothing.
type template struct {
	bytes       []byte
	keyOffset   int
	valueOffset int // 0 if there is no value
}

// templateEncoder encodes the requests of a protocol that sends keys and values as raw bytes.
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
