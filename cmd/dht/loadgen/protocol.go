package loadgen

import (
	"bufio"
	"encoding/binary"
	"errors"
	"math/rand/v2"
)

// Op is the operation of a request on its key.
type Op uint8

// The operations.
const (
	Get Op = iota
	Put
	Delete
	numOps // the number of operations
)

var opNames = [numOps]string{Get: "GET", Put: "PUT", Delete: "DELETE"}

// String returns the operation's name, which is also HTTP's method.
func (o Op) String() string { return opNames[o] }

// StampBytes is the number of bytes at the start of a value that differ from one Put to the next.
const StampBytes = 8

// Every Dialect uses the status numbers of HTTP.
const (
	StatusOK   = 200 // success
	NoResponse = 0   // the connection broke, or could not be made
)

// ErrClosing comes with the last answer before a server closes its connection in the normal way.
var ErrClosing = errors.New("the server closes the connection after this answer")

// Protocol is a protocol of requests and answers.
type Protocol interface {
	// NewCodec returns a Speaker for one client, with keys and values of exactly these lengths. Only one
	// goroutine may use it.
	NewCodec(keyBytes, valueBytes int) Codec
}

// Codec prepares the requests of one client and reads the answers. It must be cheap, so it allocates only
// at the first request of each Op.
type Codec interface {
	// Request returns the bytes that ask for op on key. They are valid until the next call. The value of a
	// Put begins with stamp.
	Request(op Op, key []byte, nonce uint64) []byte

	// Response reads the answer to one request, drops its body and returns its status. With ErrClosing the
	// answer is complete, but there will be no other one. After any other error, the connection is unusable.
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
