package main

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"

	"pipelinedht/cmd/dht/loadgen"
)

// keyedProtocol is a PUT with a new Idempotency-Key each time.
type keyedProtocol struct{}

// NewCodec implements loadgen.Protocol.
func (keyedProtocol) NewCodec(keyBytes, valueBytes int) loadgen.Codec {
	c := &keyedCodec{}
	c.put.keyOffset = len("PUT /db/")
	c.put.bytes = fmt.Appendf(nil, "PUT /db/%*s HTTP/1.1\r\nHost: load\r\nIdempotency-Key: ", keyBytes, "")
	c.idempotencyKeyOffset = len(c.put.bytes)
	c.put.bytes = fmt.Appendf(c.put.bytes, "%016x\r\nContent-Length: %d\r\n\r\n", 0, valueBytes)
	c.put.valueOffset = len(c.put.bytes)
	c.put.bytes = append(c.put.bytes, loadgen.RandomValue(valueBytes)...)
	return c
}

type keyedCodec struct {
	templateEncoder
	idempotencyKeyOffset int
}

// Request implements loadgen.Codec.
func (c *keyedCodec) Request(_ loadgen.Op, key []byte, nonce uint64) []byte {
	request := c.templateEncoder.Request(loadgen.Put, key, nonce)
	hex.Encode(request[c.idempotencyKeyOffset:], request[c.put.valueOffset:][:loadgen.NonceBytes])
	return request
}

// Response implements loadgen.Codec.
func (c *keyedCodec) Response(r *bufio.Reader) (int, error) { return loadgen.ReadResponse(r) }

// transferProtocol moves 1 from the account that the load has chosen to another, random one.
type transferProtocol struct {
	accounts loadgen.Keys
	// requests returns the HTTP requests of one transfer, which are sent together. Its arguments are valid until it returns.
	requests func(buf, from, to []byte, nonce uint64) (requests []byte, count int)
	// codecs, if not nil, collects the codecs, to tell how many transfers each client has made.
	codecs *[]*transferCodec
}

// NewCodec implements loadgen.Protocol.
func (p transferProtocol) NewCodec(int, int) loadgen.Codec {
	c := &transferCodec{transferProtocol: p}
	if p.codecs != nil {
		*p.codecs = append(*p.codecs, c)
	}
	return c
}

type transferCodec struct {
	transferProtocol
	buf, to   []byte
	responses int // that the transfer in flight has
	done      int
}

// Request implements loadgen.Codec.
func (c *transferCodec) Request(_ loadgen.Op, from []byte, nonce uint64) []byte {
	count := c.accounts.Count()
	other := int(nonce % uint64(count))
	c.to = c.accounts.Append(c.to[:0], other)
	if bytes.Equal(c.to, from) {
		c.to = c.accounts.Append(c.to[:0], (other+1)%count)
	}

	c.buf, c.responses = c.requests(c.buf[:0], from, c.to, nonce)
	return c.buf
}

// Response implements loadgen.Codec.
func (c *transferCodec) Response(r *bufio.Reader) (status int, err error) {
	for i := 0; i < c.responses && err == nil && (i == 0 || status == loadgen.StatusOK); i++ {
		status, err = loadgen.ReadResponse(r)
	}
	if status == loadgen.StatusOK {
		c.done++
	}
	return status, err
}

// atomicTransfer is a transaction of two adds.
func atomicTransfer(buf, from, to []byte, _ uint64) ([]byte, int) {
	return appendPost(buf, "/db?atomic", "application/x-ndjson", `{"op":"add","key":"%s","by":-1}`+"\n"+`{"op":"add","key":"%s","by":1}`+"\n", from, to), 1
}

// etcdTxn is the second half of a transfer in etcd, which has no add: a Txn that compares the revisions of both accounts
// and writes them. Its comparisons always hold, so it is never retried.
func etcdTxn(buf, from, to []byte, nonce uint64) ([]byte, int) {
	encode := base64.StdEncoding.EncodeToString
	balance := encode(binary.LittleEndian.AppendUint32(nil, uint32(nonce)))
	return appendPost(buf, "/v3/kv/txn", "application/json", etcdTxnBody, encode(from), encode(to), balance), 1
}

const etcdTxnBody = `{"compare":[` +
	`{"target":"MOD","result":"GREATER","mod_revision":"-1","key":"%[1]s"},` +
	`{"target":"MOD","result":"GREATER","mod_revision":"-1","key":"%[2]s"}],` +
	`"success":[{"request_put":{"key":"%[1]s","value":"%[3]s"}},{"request_put":{"key":"%[2]s","value":"%[3]s"}}]}`

// etcdTransfer is a whole transfer in etcd: one request that reads both accounts, and then etcdTxn.
func etcdTransfer(buf, from, to []byte, nonce uint64) ([]byte, int) {
	const read = `{"success":[{"request_range":{"key":"%s"}},{"request_range":{"key":"%s"}}]}`
	encode := base64.StdEncoding.EncodeToString
	buf, _ = etcdTxn(appendPost(buf, "/v3/kv/txn", "application/json", read, encode(from), encode(to)), from, to, nonce)
	return buf, 2
}

func appendPost(buf []byte, target, mediaType, format string, args ...any) []byte {
	body := fmt.Appendf(make([]byte, 0, 512), format, args...)
	buf = fmt.Appendf(buf, "POST %s HTTP/1.1\r\nHost: load\r\nContent-Type: %s\r\nContent-Length: %d\r\n\r\n", target, mediaType, len(body))
	return append(buf, body...)
}
