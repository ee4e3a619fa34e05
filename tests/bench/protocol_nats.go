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

// natsBucket is the bucket of NATS that is measured: a stream that keeps the last message of each subject.
const natsBucket = "bench"

// nats is the text protocol of NATS, and the messages by which its clients put and get the keys of a bucket.
type nats struct{}

// NewCodec implements loadgen.Protocol.
func (nats) NewCodec(keyBytes, valueBytes int) loadgen.Codec {
	key, inbox := "$KV."+natsBucket+"."+string(make([]byte, keyBytes)), fmt.Sprintf("inbox.%x", rand.Uint64())
	get := "PUB $JS.API.DIRECT.GET.KV_" + natsBucket + "." + key
	put := fmt.Sprintf("PUB %s %s %d\r\n", key, inbox, valueBytes)
	return &natsSpeaker{
		hello: []byte(`CONNECT {"verbose":false,"headers":true,"no_responders":true}` + "\r\nSUB " + inbox + " 1\r\n"),
		requests: requests{
			get: prepared{bytes: []byte(get + " " + inbox + " 0\r\n\r\n"), keyAt: len(get) - keyBytes},
			put: prepared{
				bytes: []byte(put + string(loadgen.RandomValue(valueBytes)) + "\r\n"),
				keyAt: len("PUB ") + len(key) - keyBytes, valueAt: len(put),
			},
		},
	}
}

type natsSpeaker struct {
	requests
	hello []byte // goes before the first request
}

// Request implements loadgen.Codec.
func (s *natsSpeaker) Request(op loadgen.Op, key []byte, stamp uint64) []byte {
	request, hello := s.requests.Request(op, key, stamp), s.hello
	if s.hello = nil; hello != nil {
		return append(hello, request...)
	}
	return request
}

// Response implements loadgen.Codec. It passes over all lines but messages: INFO at the start, and now and then
// a PING.
//
//	MSG subject id length    and so many bytes. The answer to a PUT is JSON: the number of the new message, or an error
//	HMSG subject id headers length    the same with headers before the bytes: a GET, or a status if there is no value
func (s *natsSpeaker) Response(r *bufio.Reader) (int, error) {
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
			return loadgen.NoResponse, fmt.Errorf("%q is no message", line)
		}
		const withStatus, withError = "NATS/1.0 404", `{"error":`
		begin, err := r.Peek(min(length, len(withStatus)))
		if err != nil {
			return loadgen.NoResponse, err
		}
		status := loadgen.StatusOK
		if code, found := bytes.CutPrefix(begin, []byte("NATS/1.0 ")); found {
			status, _ = strconv.Atoi(string(code))
		} else if bytes.HasPrefix(begin, []byte(withError)) {
			status = http.StatusServiceUnavailable
		}
		_, err = r.Discard(length + len("\r\n"))
		return status, err
	}
}
