package main

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"fmt"

	"pipelinedht/cmd/dht/loadgen"
)

// keysPerPrefix is how many numbered keys differ only in their last digit.
const keysPerPrefix = 10

// listProtocol lists the keys that differ from the chosen one only in the last digit, without their values.
type listProtocol struct {
	request func(prefix string) []byte
	keys    int    // in a response
	marker  []byte // occurs in a response once for each key
}

var ourListing = listProtocol{keys: keysPerPrefix, marker: []byte("\n"), request: func(prefix string) []byte {
	return []byte("GET /db?prefix=" + prefix + " HTTP/1.1\r\nHost: load\r\n\r\n")
}}

var etcdListing = listProtocol{keys: keysPerPrefix, marker: []byte(`"key"`), request: func(prefix string) []byte {
	first := base64.StdEncoding.EncodeToString([]byte(prefix))
	end := base64.StdEncoding.EncodeToString([]byte(prefix + "\xff"))
	return etcdTemplate("range", `{"key":"`+first+`","range_end":"`+end+`","keys_only":true}`).bytes
}}

// NewCodec implements loadgen.Protocol.
func (p listProtocol) NewCodec(int, int) loadgen.Codec { return &listCodec{listProtocol: p} }

type listCodec struct {
	listProtocol
	body bytes.Buffer
}

// Request implements loadgen.Codec.
func (c *listCodec) Request(_ loadgen.Op, key []byte, _ uint64) []byte {
	return c.request(string(key[:len(key)-1]))
}

// Response implements loadgen.Codec. A listing that lacks a key is an error, since it would look fast.
func (c *listCodec) Response(r *bufio.Reader) (int, error) {
	c.body.Reset()
	status, err := loadgen.ReadBody(r, &c.body)
	count := bytes.Count(c.body.Bytes(), c.marker)
	if status == loadgen.StatusOK && err == nil && count != c.keys {
		err = fmt.Errorf("a listing has %d keys, want %d: %.200q", count, c.keys, c.body.Bytes())
	}
	return status, err
}

// listFirstProtocol is loadgen.HTTP, but each connection begins with a listing, and with a request that only net/http
// serves.
type listFirstProtocol struct{}

// NewCodec implements loadgen.Protocol.
func (listFirstProtocol) NewCodec(keyBytes, valueBytes int) loadgen.Codec {
	return &listFirstCodec{Codec: loadgen.HTTP{}.NewCodec(keyBytes, valueBytes)}
}

type listFirstCodec struct {
	loadgen.Codec
	sent int
}

// Request implements loadgen.Codec.
func (c *listFirstCodec) Request(op loadgen.Op, key []byte, nonce uint64) []byte {
	c.sent++
	switch c.sent {
	case 1:
		return ourListing.request(string(key))
	case 2:
		return []byte("GET /readyz HTTP/1.1\r\nHost: load\r\n\r\n")
	}
	return c.Codec.Request(op, key, nonce)
}
