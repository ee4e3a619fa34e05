package wire

import (
	"encoding/binary"
	"errors"
)

// ErrMalformed is returned by Reader.End if the input is truncated, has bytes left over, or has a value out of range.
var ErrMalformed = errors.New("malformed encoding")

// Reader decodes values from a byte slice. Errors are sticky: after the first one it returns zero values, and End
// returns ErrMalformed. So a decoder can read all fields and check once.
type Reader struct {
	in     []byte
	offset int
	failed bool
}

// NewReader returns a Reader of b. The results of Bytes and Rest alias b.
func NewReader(b []byte) Reader { return Reader{in: b} }

// Fail marks the input as malformed.
func (r *Reader) Fail() {
	r.in = nil
	r.offset = 0
	r.failed = true
}

// Uint reads an unsigned varint.
func (r *Reader) Uint() uint64 {
	v, n := binary.Uvarint(r.in[r.offset:])
	if n <= 0 {
		r.Fail()
		return 0
	}
	r.offset += n
	return v
}

// Int reads a zigzag-encoded varint.
func (r *Reader) Int() int64 {
	n := r.Uint()
	return int64(n>>1) ^ -int64(n&1)
}

func (r *Reader) Byte() byte {
	if r.offset == len(r.in) {
		r.Fail()
		return 0
	}
	b := r.in[r.offset]
	r.offset++
	return b
}

// Bytes reads a length-prefixed byte string, which aliases the input.
func (r *Reader) Bytes() []byte {
	n := r.Uint()
	if n > uint64(len(r.in)-r.offset) {
		r.Fail()
		return nil
	}
	from := r.offset
	r.offset += int(n)
	return r.in[from:r.offset:r.offset]
}

// Count reads the length of a list whose elements take at least size bytes each. A length that the remaining input
// cannot hold is malformed, so that a short input never causes a large allocation.
func (r *Reader) Count(size int) int {
	n := r.Uint()
	if n > uint64((len(r.in)-r.offset)/size) {
		r.Fail()
		return 0
	}
	return int(n)
}

// Rest consumes and returns the remaining input.
func (r *Reader) Rest() []byte {
	from := r.offset
	r.offset = len(r.in)
	return r.in[from:]
}

// End returns ErrMalformed if a read has failed or input is left over.
func (r *Reader) End() error {
	if r.failed || r.offset < len(r.in) {
		return ErrMalformed
	}
	return nil
}
