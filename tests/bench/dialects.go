package main

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"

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

// resp is the protocol of Redis: GET and SET.
type resp struct{}

// NewCodec implements loadgen.Protocol.
func (resp) NewCodec(keyBytes, valueBytes int) loadgen.Codec {
	key := fmt.Sprintf("$%d\r\n%s\r\n", keyBytes, make([]byte, keyBytes))
	get, set := "*2\r\n$3\r\nGET\r\n", "*3\r\n$3\r\nSET\r\n"
	value := fmt.Sprintf("$%d\r\n", valueBytes)
	keyAt := len(get) + len(key) - keyBytes - len("\r\n")
	return &respSpeaker{requests{
		get: prepared{bytes: []byte(get + key), keyAt: keyAt},
		put: prepared{
			bytes: []byte(set + key + value + string(loadgen.RandomValue(valueBytes)) + "\r\n"),
			keyAt: keyAt, valueAt: len(set) + len(key) + len(value),
		},
	}}
}

type respSpeaker struct{ requests }

// Response implements loadgen.Codec. Answers are +status, -error, or $length and that many bytes; length -1: no
// such key.
func (s *respSpeaker) Response(r *bufio.Reader) (int, error) {
	line, err := r.ReadSlice('\n')
	if err != nil {
		return loadgen.NoResponse, err
	}
	line = bytes.TrimSuffix(line, []byte("\r\n"))
	if len(line) == 0 {
		return loadgen.NoResponse, fmt.Errorf("an empty line is no answer")
	}
	switch line[0] {
	case '+':
		return loadgen.StatusOK, nil
	case '-':
		return http.StatusServiceUnavailable, nil
	case '$':
		length, err := strconv.Atoi(string(line[1:]))
		if err != nil || length < -1 {
			return loadgen.NoResponse, fmt.Errorf("%q is no length", line)
		}
		if length == -1 {
			return http.StatusNotFound, nil
		}
		_, err = r.Discard(length + len("\r\n"))
		return loadgen.StatusOK, err
	}
	return loadgen.NoResponse, fmt.Errorf("%q is no answer", line)
}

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
