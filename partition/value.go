package partition

import (
	"encoding/binary"
	"errors"
)

// Content is what a client stores under a key.
//
// The copies know values only. The value of a Content is
//
//	bytes | fields | how many fields (1 byte)
//
// and a field is
//
//	text | length of the text (2 bytes, big endian) | what it is (1 byte)
//
// So the fields are stored and transferred together with the bytes, without any further code. Fields that
// this release does not know are ignored.
type Content struct {
	Bytes     []byte
	MediaType string // as the client gave it; "" for none
}

// mediaTypeField is the first kind of field. The number of a kind is never used for another one.
const mediaTypeField = 1

const (
	fieldHeaderLen = 3
	MaxMediaType   = 255                               // bytes of the longest Content-Type
	MaxFields      = MaxMediaType + fieldHeaderLen + 1 // bytes that a value has more than its content
)

var errMalformedValue = errors.New("the fields at the end of a value cannot be read")

// Value returns the content as the table keeps it. It appends to c.Bytes.
func (c Content) Value() []byte {
	if c.MediaType == "" {
		return append(c.Bytes, 0)
	}
	b := binary.BigEndian.AppendUint16(append(c.Bytes, c.MediaType...), uint16(len(c.MediaType)))
	return append(b, mediaTypeField, 1)
}

// ContentOf reads the result of Content.Value, also of a later release. The bytes of the content are a part of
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
