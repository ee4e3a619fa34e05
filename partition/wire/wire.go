// Package wire is the binary encoding of messages between nodes and of stored records. It also has what senders need
// to know of the transport without importing it: the errors of a request, and the handling of large bodies.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// A number is an unsigned varint (encoding/binary). A byte string is length-prefixed. Several booleans share one byte
// (Flags). There are no field tags, so fields are decoded in the order in which they were encoded. A Coder works in
// both directions, so that one function defines the layout of a message.
package wire

import (
	"encoding/binary"
	"sync"
)

// Flags packs up to eight booleans into one byte; the first is bit 0.
func Flags(bits ...bool) (b byte) {
	for i, set := range bits {
		if set {
			b |= 1 << i
		}
	}
	return b
}

// Coder either encodes or decodes a message. So one method of a type defines its fields and their order for both
// directions:
//
//	func (m *message) code(c *wire.Coder) {
//		wire.Number(c, &m.Limit)
//		c.Rest(&m.Key)
//	}
//
// Encoding does not modify the message, so several goroutines may encode it at once. Coder is a struct, because calls
// through an interface cost three times as much.
type Coder struct {
	reading bool
	in      Reader
	out     []byte
	parts   [][]byte // output that precedes c.out, including large values held by reference
	rest    []byte   // output that follows c.out, held by reference; see Rest
	depth   int      // nesting depth of Open
}

// Encoder returns a Coder that encodes, with an initial capacity of size bytes.
func Encoder(size int) Coder { return Coder{out: make([]byte, 0, size)} }

// Decoder returns a Coder that decodes b. The decoded byte strings alias b.
func Decoder(b []byte) Coder { return Coder{reading: true, in: NewReader(b)} }

var coderPool = sync.Pool{New: func() any { return new(Coder) }}

// Borrow copies c into a pooled Coder, which Return puts back. Use it for messages whose methods are called through an
// interface: there the Coder escapes, and allocating one for each message costs a few hundred nanoseconds.
func Borrow(c Coder) *Coder {
	borrowed := coderPool.Get().(*Coder)
	*borrowed = c
	return borrowed
}

// Return puts a Coder from Borrow back into the pool.
func (c *Coder) Return() {
	*c = Coder{}
	coderPool.Put(c)
}

// Reading reports whether the Coder decodes.
func (c *Coder) Reading() bool { return c.reading }

// Written returns the output in two parts. The second is the slice that was passed to Rest, not a copy. For a message
// with a Value, use Parts instead.
func (c *Coder) Written() (head, rest []byte) { return c.out, c.rest }

// Whole returns the output as one slice, which is valid until Reset.
func (c *Coder) Whole() []byte {
	c.out = append(c.out, c.rest...)
	c.rest = nil
	return c.out
}

// Reset starts a new message, reusing the buffer that Whole has returned.
func (c *Coder) Reset() {
	c.out = c.out[:0]
	c.rest = nil
}

// Parts returns the output as slices to be sent in order. Byte strings passed to Rest, and large ones passed to Value,
// are included by reference.
func (c *Coder) Parts() [][]byte {
	parts := append(c.parts, c.out)
	if len(c.rest) > 0 {
		parts = append(parts, c.rest)
	}
	return parts
}

// End returns ErrMalformed unless the input was exactly one valid message.
func (c *Coder) End() error { return c.in.End() }

// Optional reports whether optional trailing fields follow. When decoding, it returns true if input remains. When
// encoding, it returns present.
func (c *Coder) Optional(present bool) bool {
	if c.reading {
		return c.in.offset < len(c.in.in)
	}
	return present
}

// Check states an invariant of the message. When decoding, a violation makes the input malformed.
func (c *Coder) Check(ok bool) {
	if c.reading && !ok {
		c.in.Fail()
	}
}

// uint writes a varint. Unlike assigning the result of binary.AppendUvarint, it does not store the slice's pointer each
// time. While the garbage collector runs, that write barrier costs more than the encoding.
func (c *Coder) uint(v uint64) {
	for ; v >= 0x80; v >>= 7 {
		c.out = append(c.out, byte(v)|0x80)
	}
	c.out = append(c.out, byte(v))
}

// Number encodes or decodes an unsigned varint. A decoded value that is negative or overflows T is malformed.
func Number[T ~int | ~int64 | ~uint8 | ~uint32 | ~uint64](c *Coder, v *T) {
	if !c.reading {
		c.uint(uint64(*v))
		return
	}
	n := c.in.Uint()
	*v = T(n)
	if *v < 0 || uint64(*v) != n {
		c.in.Fail()
		*v = 0
	}
}

// Int encodes or decodes a signed number in zigzag form: 0, -1, 1, -2, 2 become 0, 1, 2, 3, 4.
func (c *Coder) Int(v *int64) {
	if c.reading {
		*v = c.in.Int()
	} else {
		c.uint(uint64(*v<<1) ^ uint64(*v>>63))
	}
}

func Byte[T ~uint8](c *Coder, v *T) {
	if c.reading {
		*v = T(c.in.Byte())
	} else {
		c.out = append(c.out, byte(*v))
	}
}

// Flags encodes or decodes up to eight booleans as one byte, starting at bit 0.
func (c *Coder) Flags(bits ...*bool) {
	var b byte
	if c.reading {
		b = c.in.Byte()
	}

	for i, bit := range bits {
		switch {
		case c.reading:
			*bit = b&(1<<i) != 0
		case *bit:
			b |= 1 << i
		}
	}

	if !c.reading {
		c.out = append(c.out, b)
	}
}

// Bytes encodes or decodes a length-prefixed byte string.
func (c *Coder) Bytes(b *[]byte) {
	if c.reading {
		*b = c.in.Bytes()
	} else {
		c.uint(uint64(len(*b)))
		c.out = append(c.out, *b...)
	}
}

// Value is like Bytes, but encodes a byte string longer than MaxCopied by reference; see Parts.
func (c *Coder) Value(b *[]byte) {
	if c.reading || c.depth > 0 || len(*b) <= MaxCopied {
		c.Bytes(b)
		return
	}
	c.uint(uint64(len(*b)))
	c.parts = append(c.parts, c.out, *b)
	c.out = nil
}

// Rest encodes or decodes a byte string without a length prefix. It must be the last field of the message, or of the
// part started by Open.
func (c *Coder) Rest(b *[]byte) {
	switch {
	case c.reading:
		*b = c.in.Rest()
	case c.depth > 0:
		c.out = append(c.out, *b...)
	default:
		c.rest = *b
	}
}

// Count encodes or decodes the number of elements that follow, and returns it. size is the minimum size of an element
// in bytes. A decoder returns 0 if the input is too short for the count.
func (c *Coder) Count(n, size int) int {
	if c.reading {
		return c.in.Count(size)
	}
	c.uint(uint64(n))
	return n
}

// List encodes or decodes the length of a list, and allocates the list when decoding. The caller then handles each
// element, which must take at least size bytes.
func List[T any](c *Coder, list *[]T, size int) {
	if n := c.Count(len(*list), size); c.reading {
		*list = make([]T, n)
	}
}

// Part is the state that Close needs to return to the enclosing message.
type Part struct {
	start int    // encoding: where the part starts in the output
	in    Reader // decoding: the input after the part
}

// Open starts a length-prefixed part of a message, such as a nested message. Close ends it.
func (c *Coder) Open() (outer Part) {
	c.depth++
	if c.reading {
		part := c.in.Bytes()
		outer.in = c.in
		c.in = Reader{in: part, failed: c.in.failed}
	}
	outer.start = len(c.out)
	return outer
}

// Close ends the part that Open has started. A decoder must have consumed all of it.
func (c *Coder) Close(outer Part) {
	c.depth--
	if !c.reading {
		var size [binary.MaxVarintLen64]byte
		n := binary.PutUvarint(size[:], uint64(len(c.out)-outer.start))
		c.out = append(c.out, size[:n]...) // grows the buffer; slices.Insert would make size escape
		copy(c.out[outer.start+n:], c.out[outer.start:])
		copy(c.out[outer.start:], size[:n])
		return
	}

	if c.in.End() != nil {
		c.in.Fail()
		return
	}
	c.in = outer.in
}
