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

// The format of a frame, with big-endian integers:
//
//	offset  size
//	0       4     length of the body
//	4       4     CRC-32C of everything from offset 8 to the end of the body
//	8       1     kind
//	9       8     call ID, counted from 1 on each connection; 0 if the frame belongs to no call
//	17            body
//
// The side that dialled sends messages, requests and frameCancel. The other side sends replies and rejections. Both
// send frameKeepAlive. Any other frame closes the connection. So does a body over the lane's limit, before memory is
// allocated for it.
const (
	checksumOffset = 4
	kindOffset     = 8
	callIDOffset   = 9
	headerSize     = 17
)

type frameKind uint8

const (
	frameMessage frameKind = iota + 1 // one-way
	frameRequest                      // the response has the same call ID, and a kind from frameReply to frameLost
	frameReply
	frameBusy     // the request was rejected without being executed
	frameTooLarge // the reply exceeds the lane's limit
	frameLost     // the reply was dropped because the send queue was full
	frameKeepAlive
	frameWait   // a long-poll request, from Transport.Wait
	frameCancel // cancels the frameWait with the same call ID
)

var errFrame = errors.New("malformed frame")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

type frame struct {
	kind   frameKind
	callID uint64
	body   []byte   // the body of a received frame
	parts  [][]byte // the body of a frame to be sent

	onWritten func() // called once the memory of parts may be reused; may be nil
}

// header encodes the header of a frame to be sent.
func (f frame) header() (h [headerSize]byte) {
	h[kindOffset] = byte(f.kind)
	binary.BigEndian.PutUint64(h[callIDOffset:], f.callID)

	sum := crc32.Checksum(h[kindOffset:], castagnoli)
	for _, part := range f.parts {
		sum = crc32.Update(sum, castagnoli, part)
	}
	binary.BigEndian.PutUint32(h[:], uint32(wire.Length(f.parts)))
	binary.BigEndian.PutUint32(h[checksumOffset:], sum)
	return h
}

// readFrame reads a frame whose body has at most limit bytes. It calls reserve before it allocates a body larger than
// wire.MaxCopied.
func readFrame(in *bufio.Reader, limit int, reserve func(size int) error) (f frame, err error) {
	header, err := in.Peek(headerSize)
	if err != nil {
		if err == io.EOF && len(header) > 0 {
			err = io.ErrUnexpectedEOF
		}
		return f, err
	}

	size := binary.BigEndian.Uint32(header)
	want := binary.BigEndian.Uint32(header[checksumOffset:])
	f = frame{kind: frameKind(header[kindOffset]), callID: binary.BigEndian.Uint64(header[callIDOffset:])}
	sum := crc32.Checksum(header[kindOffset:], castagnoli)
	if int64(size) > int64(limit) {
		return f, fmt.Errorf("%w: %d bytes, but this connection allows %d", errFrame, size, limit)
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
			return f, fmt.Errorf("cannot read the rest of a frame: %w", err)
		}
	}

	if crc32.Update(sum, castagnoli, f.body) != want {
		return f, fmt.Errorf("%w: wrong checksum", errFrame)
	}
	return f, nil
}
