// Package frame defines the wire format of a multiplexed connection, which carries a client's concurrent requests to
// one node.
//
// The format is fixed, because clients and nodes of different releases interoperate. A new format needs a new Option
// and Preface.
//
// A client asks for multiplexing by sending "Connection: dht-merge" on an ordinary request, and the node confirms with
// the Announcement header. Few proxies forward Connection. The client then opens a new connection, on which both sides
// first send the Preface. Unlike an Upgrade, the Preface is not valid HTTP, so HTTP proxies do not forward it, and
// multiplexing cannot be used to bypass their rules.
//
// Frames follow in both directions. Numbers are big-endian:
//
//	kind (1 byte)   ID (8)   length of the head (4)   length of the body (4)   head   body
//
// The client gives its requests increasing IDs, starting at 1. The node responds once to each request, even if it was
// cancelled, and in any order.
package frame

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
)

// These strings negotiate a multiplexed connection; see the package comment.
const (
	Option       = "dht-merge"
	Announcement = "Dht-Merge"
	Preface      = "\x00dht-merge\r\n"
)

// GetsTarget is the request target for a batch of gets. A node declines the batch if the results do not fit into one
// frame.
const GetsTarget = "/db?op=get"

const (
	// MaxHead and MaxBody limit a frame's size in bytes, so that one frame cannot delay the others for long.
	MaxHead = 16 << 10
	MaxBody = 64 << 10
	// MaxInFlight limits the outstanding requests on a connection. At the limit, the node stops reading.
	MaxInFlight = 1024
)

// Layout of the fixed-size prefix of a frame. The kind is at offset 0.
const (
	idOffset      = 1
	headLenOffset = 9
	bodyLenOffset = 13
	prefixBytes   = 17
)

// Kind is the type of a frame, encoded in its first byte.
type Kind uint8

// Clients send Request and Cancel frames. Nodes send the other kinds.
const (
	Request  Kind = iota + 1 // the head starts with a line such as "GET /db/k"
	Cancel                   // cancels a request, like closing an HTTP connection
	Response                 // the head starts with a status line such as "200"
	Declined                 // the request had no effect, and must be retried over plain HTTP
	GoAway                   // outstanding requests with a higher ID were not and will not be executed
)

// ErrMalformed means that the other side violated the frame format.
var ErrMalformed = errors.New("malformed frame on a shared connection")

// Frame is a decoded frame. It shares no memory with other frames.
type Frame struct {
	Kind Kind
	ID   uint64
	Head string // a first line, and then header fields; each ends with "\n"
	Body []byte
}

// Append appends a frame to b.
func Append(b []byte, kind Kind, id uint64, head, body []byte) []byte {
	b = append(b, byte(kind))
	b = binary.BigEndian.AppendUint64(b, id)
	b = binary.BigEndian.AppendUint32(b, uint32(len(head)))
	b = binary.BigEndian.AppendUint32(b, uint32(len(body)))
	b = append(b, head...)
	return append(b, body...)
}

// Reader reads frames through a buffer.
type Reader struct{ in *bufio.Reader }

// NewReader returns a Reader for in, whose Preface must already have been consumed.
func NewReader(in io.Reader) Reader { return Reader{bufio.NewReaderSize(in, prefixBytes+MaxHead)} }

// Next returns the next frame. It does not validate the frame's Kind.
func (r Reader) Next() (Frame, error) {
	prefix, err := r.in.Peek(prefixBytes)
	if err != nil {
		return Frame{}, err
	}
	f := Frame{Kind: Kind(prefix[0]), ID: binary.BigEndian.Uint64(prefix[idOffset:])}
	headBytes := binary.BigEndian.Uint32(prefix[headLenOffset:])
	bodyBytes := binary.BigEndian.Uint32(prefix[bodyLenOffset:])
	if headBytes > MaxHead || bodyBytes > MaxBody {
		return Frame{}, ErrMalformed
	}

	start, err := r.in.Peek(prefixBytes + int(headBytes))
	if err != nil {
		return Frame{}, err
	}
	f.Head = string(start[prefixBytes:])
	_, _ = r.in.Discard(len(start)) // it cannot fail after Peek

	f.Body = make([]byte, bodyBytes)
	_, err = io.ReadFull(r.in, f.Body)
	return f, err
}
