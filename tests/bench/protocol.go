package main

import (
	"encoding/binary"

	"pipelinedht/cmd/dht/loadgen"
)

// prepared is a request whose key and value are overwritten in place.
type prepared struct {
	bytes   []byte
	keyAt   int
	valueAt int // 0: it has no value
}

// requests writes requests in a dialect with plain keys and values.
type requests struct{ get, put prepared }

// Request implements loadgen.Codec.
func (s *requests) Request(op loadgen.Op, key []byte, stamp uint64) []byte {
	r := &s.get
	if op == loadgen.Put {
		r = &s.put
		binary.LittleEndian.PutUint64(r.bytes[r.valueAt:], stamp)
	}
	copy(r.bytes[r.keyAt:], key)
	return r.bytes
}
