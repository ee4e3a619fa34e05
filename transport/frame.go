package transport

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"pipelinedht/partition/wire"
)

// A frame, integers big endian:
//
//	offset  size
//	0       4     length of the body
//	4       4     CRC-32C of everything from offset 8 to the end of the body
//	8       1     kind
//	9       8     number of the call on this connection, from 1; 0 where there is none
//	17            body
//
// The side that dialled sends messages, requests and frameCancel. The other side sends the answers to
// requests. Both send frameKeepAlive. Any other frame closes the connection, and so does a body longer than the
// lane allows, before memory is allocated for it.
const headerSize = 17

type frameKind uint8

const (
	frameMessage   frameKind = iota + 1 // needs no answer
	frameRequest                        // needs one of the next four as its answer, under the same number
	frameReply                          // the request's answer
	frameBusy                           // the request was not looked at
	frameTooLarge                       // the reply is longer than the lane allows
	frameLost                           // the reply did not fit into the buffer, so it was dropped
	frameKeepAlive                      // a sign of life
	frameWait                           // a request as Transport.Wait makes it
	frameCancel                         // the caller does not wait for the answer under that number any more
)

var errFrame = errors.New("malformed frame")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

type frame struct {
	kind   frameKind
	callID uint64
	body   []byte   // of a frame that was read
	parts  [][]byte // of the body, for a frame that will be sent

	onWritten func() // called when nothing reads parts any more; may be nil
}

// header returns what is written before the body.
func (f frame) header() (h [headerSize]byte) {
	h[8] = byte(f.kind)
	binary.BigEndian.PutUint64(h[9:], f.callID)
	sum := crc32.Checksum(h[8:], castagnoli)
	for _, part := range f.parts {
		sum = crc32.Update(sum, castagnoli, part)
	}
	binary.BigEndian.PutUint32(h[0:], uint32(wire.Length(f.parts)))
	binary.BigEndian.PutUint32(h[4:], sum)
	return h
}

// readFrame reads a frame whose body has at most limit bytes. It calls large before it allocates memory for a
// body of more than wire.MaxCopied.
func readFrame(in *bufio.Reader, limit int, reserve func(size int) error) (f frame, err error) {
	header, err := in.Peek(headerSize)
	if err != nil {
		if err == io.EOF && len(header) > 0 {
			err = io.ErrUnexpectedEOF
		}
		return f, err
	}
	size, want := binary.BigEndian.Uint32(header), binary.BigEndian.Uint32(header[4:])
	f = frame{kind: frameKind(header[8]), callID: binary.BigEndian.Uint64(header[9:])}
	sum := crc32.Checksum(header[8:], castagnoli)
	if int64(size) > int64(limit) {
		return f, fmt.Errorf("%w: %d bytes, the lane allows %d", errFrame, size, limit)
	}
	in.Discard(headerSize)
	if size > 0 {
		if size > wire.MaxCopied {
			if err := reserve(int(size)); err != nil {
				return f, err
			}
		}
		f.body = wire.NewBody(int(size))
		if _, err := io.ReadFull(in, f.body); err != nil {
			return f, fmt.Errorf("in the middle of a frame: %w", err)
		}
	}
	if crc32.Update(sum, castagnoli, f.body) != want {
		return f, fmt.Errorf("%w: wrong checksum", errFrame)
	}
	return f, nil
}
