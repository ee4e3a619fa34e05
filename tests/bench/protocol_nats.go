package main

import (
	"bufio"
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"

	"pipelinedht/cmd/dht/loadgen"
)

// natsBucket names the key-value bucket. A bucket is a stream that keeps the last message of each subject.
const natsBucket = "bench"

// natsProtocol is the NATS text protocol, with the messages that its key-value clients send for a put and a get.
type natsProtocol struct{}

// NewCodec implements loadgen.Protocol.
func (natsProtocol) NewCodec(keyBytes, valueBytes int) loadgen.Codec {
	key, inbox := "$KV."+natsBucket+"."+string(make([]byte, keyBytes)), fmt.Sprintf("inbox.%x", rand.Uint64())
	get := "PUB $JS.API.DIRECT.GET.KV_" + natsBucket + "." + key
	put := fmt.Sprintf("PUB %s %s %d\r\n", key, inbox, valueBytes)
	return &natsCodec{
		handshake: []byte(`CONNECT {"verbose":false,"headers":true,"no_responders":true}` + "\r\nSUB " + inbox + " 1\r\n"),
		templateEncoder: templateEncoder{
			get: template{bytes: []byte(get + " " + inbox + " 0\r\n\r\n"), keyOffset: len(get) - keyBytes},
			put: template{
				bytes:     []byte(put + string(loadgen.RandomValue(valueBytes)) + "\r\n"),
				keyOffset: len("PUB ") + len(key) - keyBytes, valueOffset: len(put),
			},
		},
	}
}

type natsCodec struct {
	templateEncoder
	handshake []byte // sent before the first request
}

// Request implements loadgen.Codec.
func (c *natsCodec) Request(op loadgen.Op, key []byte, nonce uint64) []byte {
	request := c.templateEncoder.Request(op, key, nonce)
	handshake := c.handshake
	c.handshake = nil
	if handshake != nil {
		return append(handshake, request...)
	}
	return request
}

// Response implements loadgen.Codec. It skips INFO and PING lines, and reads one message:
//
//	MSG subject id length           for a put; the payload is JSON, with the message's sequence number or an error
//	HMSG subject id headers length  for a get; headers precede the value, and have a status if there is no value
func (c *natsCodec) Response(r *bufio.Reader) (int, error) {
	for {
		line, err := r.ReadSlice('\n')
		if err != nil {
			return loadgen.NoResponse, err
		}
		if !bytes.HasPrefix(line, []byte("MSG ")) && !bytes.HasPrefix(line, []byte("HMSG ")) {
			continue
		}

		line = bytes.TrimSuffix(line, []byte("\r\n"))
		length, err := strconv.Atoi(string(line[bytes.LastIndexByte(line, ' ')+1:]))
		if err != nil {
			return loadgen.NoResponse, fmt.Errorf("%q is not a message", line)
		}

		const statusPrefix, errorPrefix = "NATS/1.0 404", `{"error":`
		head, err := r.Peek(min(length, len(statusPrefix)))
		if err != nil {
			return loadgen.NoResponse, err
		}
		status := loadgen.StatusOK
		if code, found := bytes.CutPrefix(head, []byte("NATS/1.0 ")); found {
			status, _ = strconv.Atoi(string(code))
		} else if bytes.HasPrefix(head, []byte(errorPrefix)) {
			status = http.StatusServiceUnavailable
		}

		_, err = r.Discard(length + len("\r\n"))
		return status, err
	}
}
