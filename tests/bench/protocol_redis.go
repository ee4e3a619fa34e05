package main

import (
	"bufio"
	"bytes"
	"fmt"
	"net/http"
	"strconv"

	"pipelinedht/cmd/dht/loadgen"
)

// redisProtocol is RESP, the Redis protocol, with the commands GET and SET.
type redisProtocol struct{}

// NewCodec implements loadgen.Protocol.
func (redisProtocol) NewCodec(keyBytes, valueBytes int) loadgen.Codec {
	key := fmt.Sprintf("$%d\r\n%s\r\n", keyBytes, make([]byte, keyBytes))
	get, set := "*2\r\n$3\r\nGET\r\n", "*3\r\n$3\r\nSET\r\n"
	value := fmt.Sprintf("$%d\r\n", valueBytes)
	keyAt := len(get) + len(key) - keyBytes - len("\r\n")
	return &redisCodec{templateEncoder{
		get: template{bytes: []byte(get + key), keyOffset: keyAt},
		put: template{
			bytes:     []byte(set + key + value + string(loadgen.RandomValue(valueBytes)) + "\r\n"),
			keyOffset: keyAt, valueOffset: len(set) + len(key) + len(value),
		},
	}}
}

type redisCodec struct{ templateEncoder }

// Response implements loadgen.Codec. A reply is +status, -error, or $length and that many bytes. $-1 is a missing key.
func (c *redisCodec) Response(r *bufio.Reader) (int, error) {
	line, err := r.ReadSlice('\n')
	if err != nil {
		return loadgen.NoResponse, err
	}
	line = bytes.TrimSuffix(line, []byte("\r\n"))
	if len(line) == 0 {
		return loadgen.NoResponse, fmt.Errorf("an empty line is not a reply")
	}

	switch line[0] {
	case '+':
		return loadgen.StatusOK, nil
	case '-':
		return http.StatusServiceUnavailable, nil
	case '$':
		length, err := strconv.Atoi(string(line[1:]))
		if err != nil || length < -1 {
			return loadgen.NoResponse, fmt.Errorf("%q is not a length", line)
		}
		if length == -1 {
			return http.StatusNotFound, nil
		}
		_, err = r.Discard(length + len("\r\n"))
		return loadgen.StatusOK, err
	}
	return loadgen.NoResponse, fmt.Errorf("%q is not a reply", line)
}
