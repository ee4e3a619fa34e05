package partition

import (
	"encoding/binary"
	"errors"
)

// Content is what a client stores under a key: bytes and metadata.
//
// Replicas store opaque values. A Content is encoded as
//
//	bytes | fields | field count (1 byte)
//
// and each field as
//
//	text | length (2 bytes, big endian) | type (1 byte)
//
// So metadata is stored and replicated with the bytes, without further code. Unknown field types are ignored.
type Content struct {
	Bytes     []byte
	MediaType string // as the client gave it; "" for none
}

// mediaTypeField is the first field type. Type numbers are never reused.
const mediaTypeField = 1

const (
	fieldHeaderLen = 3
	MaxMediaType   = 255                               // bytes of the longest Content-Type
	MaxFields      = MaxMediaType + fieldHeaderLen + 1 // maximum overhead of the encoding, in bytes
)

var errMalformedValue = errors.New("the metadata stored with a value is malformed")

// Value encodes the content. It appends to c.Bytes.
func (c Content) Value() []byte {
	if c.MediaType == "" {
		return append(c.Bytes, 0)
	}
	b := binary.BigEndian.AppendUint16(append(c.Bytes, c.MediaType...), uint16(len(c.MediaType)))
	return append(b, mediaTypeField, 1)
}

// ContentOf decodes the result of Content.Value, including values written by later releases. Content.Bytes aliases
// value.
func ContentOf(value []byte) (Content, error) {
	end := len(value) - 1
	if end < 0 {
		return Content{}, errMalformedValue
	}

	var c Content
	for range value[end] {
		header := end - fieldHeaderLen
		if header < 0 {
			return Content{}, errMalformedValue
		}
		start := header - int(binary.BigEndian.Uint16(value[header:]))
		if start < 0 {
			return Content{}, errMalformedValue
		}

		if value[header+2] == mediaTypeField {
			c.MediaType = string(value[start:header])
		}
		end = start
	}

	c.Bytes = value[:end:end]
	return c, nil
}
