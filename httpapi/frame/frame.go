// Package frame is the format of a shared connection, on which a client merges concurrent requests to one node.
//
// This package is implementation: it is not offered to other programs, and any release may change it. The format itself
// is fixed, because clients and nodes of different releases meet. Another format needs another Option and Preface.
//
// A client asks for support with the header "Connection: dht-merge" on an ordinary request, and a node confirms it with
// the header Announcement. Few proxies forward Connection. The client then opens a new connection, on which both sides
// first send the Preface. That is not HTTP, so no HTTP proxy passes it on, as one might an Upgrade. So nobody can use a
// shared connection to get past a proxy's rules.
//
// Frames follow in both directions. Numbers are big-endian:
//
//	kind (1 byte)   ID (8)   length of the head (4)   length of the body (4)   head   body
//
// The client numbers its requests in rising order, from 1. The node answers each once, in any order, even a cancelled one.
package frame

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
)

// The words by which a client and a node agree on a shared connection.
const (
	Option       = "dht-merge"
	Announcement = "Dht-Merge"
	Preface      = "\x00dht-merge\r\n"
)

// GetsTarget is the target of a batch of gets, which a node declines if the results do not fit into a frame. Before 0.20.0
// that would have broken the connection, but those nodes decline this target altogether.
const GetsTarget = "/db?op=get"

const (
	// MaxHead and MaxBody limit a frame, so that none holds up the others for long.
	MaxHead = 16 << 10
	MaxBody = 64 << 10
	// MaxInFlight is how many requests of a connection may be unanswered. The node reads no further ones.
	MaxInFlight = 1024
)

// The prefix of a frame is what precedes its head. It begins with the kind.
const (
	idOffset      = 1
	headLenOffset = 9
	bodyLenOffset = 13
	prefixBytes   = 17
)

// Kind says what a frame means.
type Kind uint8

// A client sends the first two kinds, and a node the others.
const (
	Request  Kind = iota + 1 // the first line of its head is like "GET /db/k"
	Cancel                   // the caller has gone, as if it had closed a connection of its own
	Response                 // the first line of its head is like "200"
	Declined                 // the request has had no effect, and needs a connection of its own
	GoAway                   // no unanswered request with a higher ID has had an effect, or will have one
)

// ErrMalformed means that the other side does not keep to the format.
var ErrMalformed = errors.New("malformed frame on a shared connection")

// Frame is a frame that has been read. It shares no memory with others.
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

// Reader reads frames, many with one system call.
type Reader struct{ in *bufio.Reader }

// NewReader returns a Reader for what follows the Preface.
func NewReader(in io.Reader) Reader { return Reader{bufio.NewReaderSize(in, prefixBytes+MaxHead)} }

// Next returns the next frame. Its caller checks the kind.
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
