package loadgen

import (
	"bufio"
	"encoding/binary"
	"errors"
	"math/rand/v2"
)

type Op uint8

const (
	Get Op = iota
	Put
	Delete
	numOps
)

var opNames = [numOps]string{Get: "GET", Put: "PUT", Delete: "DELETE"}

// String returns the operation's name, which is also HTTP's method.
func (o Op) String() string { return opNames[o] }

// NonceBytes is the length of the nonce at the start of a value, which makes each Put different.
const NonceBytes = 8

// Every Protocol reports outcomes as HTTP status codes.
const (
	StatusOK   = 200
	NoResponse = 0 // the connection broke, or could not be made
)

// ErrClosing accompanies the last response before a server closes its connection gracefully.
var ErrClosing = errors.New("the server closes the connection after this response")

// Protocol is a wire protocol in which each request has one response.
type Protocol interface {
	// NewCodec returns a Codec for one client, with keys and values of exactly these lengths. Only one goroutine
	// may use it.
	NewCodec(keyBytes, valueBytes int) Codec
}

// Codec encodes the requests of one client and decodes the responses. It must be cheap, so it allocates only for
// the first request of each Op.
type Codec interface {
	// Request encodes op on key. The bytes are valid until the next call. The value of a Put starts with nonce.
	Request(op Op, key []byte, nonce uint64) []byte

	// Response reads one response, discards its body and returns its status. With ErrClosing the response is
	// complete, but it is the last one. After any other error, the connection is unusable.
	Response(r *bufio.Reader) (status int, err error)
}

func newCodec(protocol Protocol, keys Keys, valueBytes int) Codec {
	if protocol == nil {
		protocol = HTTP{}
	}
	return protocol.NewCodec(len(keys.Append(nil, 0)), valueBytes)
}

// RandomValue returns n bytes that do not compress.
func RandomValue(n int) []byte {
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], rand.Uint64())
	value := make([]byte, n)
	_, _ = rand.NewChaCha8(seed).Read(value) // never fails
	return value
}
