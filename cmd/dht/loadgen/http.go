package loadgen

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strconv"
)

// HTTP is the store's own Protocol: GET, PUT and DELETE of /db/{key} over HTTP/1.1.
type HTTP struct {
	Token string // bearer token; "" for none
}

// NewCodec implements Protocol.
func (h HTTP) NewCodec(keyBytes, valueBytes int) Codec {
	return &httpCodec{token: h.Token, keyBytes: keyBytes, valueBytes: valueBytes}
}

type httpCodec struct {
	token                string
	keyBytes, valueBytes int
	requests             [numOps]httpRequest
}

// httpRequest is a preformatted request. Only its key and nonce are overwritten each time.
type httpRequest struct {
	bytes       []byte // nil until first use
	keyOffset   int
	nonceOffset int // 0 if the request has no body
}

// Request implements Codec.
func (c *httpCodec) Request(op Op, key []byte, nonce uint64) []byte {
	r := &c.requests[op]
	if r.bytes == nil {
		r.prepare(op, c)
	}
	copy(r.bytes[r.keyOffset:], key)
	if r.nonceOffset > 0 {
		binary.LittleEndian.PutUint64(r.bytes[r.nonceOffset:], nonce)
	}
	return r.bytes
}

func (r *httpRequest) prepare(op Op, c *httpCodec) {
	r.bytes = append(r.bytes, op.String()+" /db/"...)
	r.keyOffset = len(r.bytes)
	r.bytes = append(r.bytes, make([]byte, c.keyBytes)...)
	r.bytes = append(r.bytes, " HTTP/1.1\r\nHost: load\r\n"...)
	if c.token != "" {
		r.bytes = append(r.bytes, "Authorization: Bearer "+c.token+"\r\n"...)
	}

	if op != Put {
		r.bytes = append(r.bytes, "\r\n"...)
		return
	}
	r.bytes = fmt.Appendf(r.bytes, "Content-Length: %d\r\n\r\n", c.valueBytes)
	r.nonceOffset = len(r.bytes)
	r.bytes = append(r.bytes, RandomValue(c.valueBytes)...)
}

// Response implements Codec.
func (c *httpCodec) Response(r *bufio.Reader) (int, error) { return ReadResponse(r) }

// ReadResponse reads one HTTP/1.1 response to a request other than HEAD, discards its body and returns its status. It
// also returns ErrClosing if the server closes the connection after this response.
func ReadResponse(r *bufio.Reader) (status int, err error) { return ReadBody(r, nil) }

// ReadBody is like ReadResponse, but appends the response body to body. If body is nil, it discards the bytes.
func ReadBody(r *bufio.Reader, body *bytes.Buffer) (status int, err error) {
	const before, digits = len("HTTP/1.1 "), 3
	line, err := r.ReadSlice('\n')
	if err != nil {
		return 0, err
	}
	if len(line) < before+digits {
		return 0, fmt.Errorf("invalid HTTP status line %q", line)
	}
	if status, err = strconv.Atoi(string(line[before : before+digits])); err != nil {
		return 0, fmt.Errorf("invalid HTTP status line %q", line)
	}

	length, last, err := readHeader(r)
	switch {
	case err != nil:
		return 0, err
	case length == lengthChunked:
		err = readChunks(r, body)
	case length < 0:
		err = errors.New("the response has neither Content-Length nor chunked encoding")
	default:
		err = readN(r, length, body)
	}
	if err == nil && last {
		err = ErrClosing
	}
	return status, err
}

const lengthChunked = -2 // readHeader's length for Transfer-Encoding: chunked

var (
	contentLength    = []byte("content-length:")
	transferEncoding = []byte("transfer-encoding:")
	connection       = []byte("connection:")
)

// readHeader returns the length of the body, lengthChunked, or -1 if the header gives neither. last reports
// Connection: close.
func readHeader(r *bufio.Reader) (length int, last bool, err error) {
	for length = -1; ; {
		line, err := r.ReadSlice('\n')
		if err != nil {
			return 0, false, err
		}
		line = bytes.TrimRight(line, "\r\n")
		if len(line) == 0 {
			return length, last, nil
		}

		if digits, ok := headerValue(line, contentLength); ok {
			if length, err = strconv.Atoi(string(digits)); err != nil || length < 0 {
				return 0, false, fmt.Errorf("invalid Content-Length %q", line)
			}
		} else if value, ok := headerValue(line, connection); ok {
			last = bytes.EqualFold(value, []byte("close"))
		} else if value, ok := headerValue(line, transferEncoding); ok && bytes.EqualFold(value, []byte("chunked")) {
			length = lengthChunked
		}
	}
}

// headerValue returns the value of a header line if the line has that name.
func headerValue(line, name []byte) (value []byte, ok bool) {
	if len(line) < len(name) || !bytes.EqualFold(line[:len(name)], name) {
		return nil, false
	}
	return bytes.TrimSpace(line[len(name):]), true
}

// readN copies n bytes to body, or discards them if body is nil.
func readN(r *bufio.Reader, n int, body *bytes.Buffer) (err error) {
	if body == nil {
		_, err = r.Discard(n)
	} else {
		_, err = io.CopyN(body, r, int64(n))
	}
	return err
}

// readChunks reads a chunked body and its trailer.
func readChunks(r *bufio.Reader, body *bytes.Buffer) error {
	for {
		line, err := r.ReadSlice('\n')
		if err != nil {
			return err
		}
		digits, _, _ := bytes.Cut(bytes.TrimRight(line, "\r\n"), []byte(";"))
		size, err := strconv.ParseUint(string(digits), 16, 31)
		if err != nil {
			return fmt.Errorf("invalid chunk length %q", line)
		}

		if size == 0 {
			_, _, err := readHeader(r)
			return err
		}

		if err := readN(r, int(size), body); err != nil {
			return err
		}
		if _, err := r.Discard(len("\r\n")); err != nil {
			return err
		}
	}
}
