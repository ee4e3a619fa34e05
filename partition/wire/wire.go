// Package wire encodes values as bytes. Copies and routers of different nodes send them to each other. It
// also has what they must know of the connections between nodes.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// A number is an unsigned varint (encoding/binary), so small numbers take one byte. Bytes have their length
// in front. Several booleans share one byte (Flags). There are no field numbers, so a message is read in the
// order in which it was written. A Coder reads and writes, so one function says how a message looks.
package wire

import (
	"encoding/binary"
	"errors"
	"sync"
)

// ErrMalformed is returned by Reader.End if the input is not valid: it ends too early, has bytes left over,
// or holds a value out of range.
var ErrMalformed = errors.New("malformed encoding")

// Flags returns up to eight booleans as one byte; the first one is bit 0.
func Flags(bits ...bool) (b byte) {
	for i, set := range bits {
		if set {
			b |= 1 << i
		}
	}
	return b
}

// Reader takes values from a byte slice. After the first fault it returns zero values, and End returns
// ErrMalformed. So a decoder can read all fields and check once.
type Reader struct {
	in  []byte
	at  int // how much of it is read
	bad bool
}

// NewReader returns a Reader of b. What Bytes and Rest return are parts of b.
func NewReader(b []byte) Reader { return Reader{in: b} }

// Fail marks the input as malformed.
func (r *Reader) Fail() { r.in, r.at, r.bad = nil, 0, true }

// Uint reads a number.
func (r *Reader) Uint() uint64 {
	v, n := binary.Uvarint(r.in[r.at:])
	if n <= 0 {
		r.Fail()
		return 0
	}
	r.at += n
	return v
}

// Int reads a number that Coder.Int has written.
func (r *Reader) Int() int64 {
	n := r.Uint()
	return int64(n>>1) ^ -int64(n&1)
}

// Byte reads one byte.
func (r *Reader) Byte() byte {
	if r.at == len(r.in) {
		r.Fail()
		return 0
	}
	b := r.in[r.at]
	r.at++
	return b
}

// Bytes reads a byte string. It is a part of the input.
func (r *Reader) Bytes() []byte {
	n := r.Uint()
	if n > uint64(len(r.in)-r.at) {
		r.Fail()
		return nil
	}
	from := r.at
	r.at += int(n)
	return r.in[from:r.at:r.at]
}

// Count reads the length of a list whose elements take at least size bytes each. A length that the rest of
// the input cannot hold is a fault, so that a short input never causes a large allocation.
func (r *Reader) Count(size int) int {
	n := r.Uint()
	if n > uint64((len(r.in)-r.at)/size) {
		r.Fail()
		return 0
	}
	return int(n)
}

// Rest returns what is left, and leaves nothing.
func (r *Reader) Rest() []byte {
	from := r.at
	r.at = len(r.in)
	return r.in[from:]
}

// End returns ErrMalformed if there was a fault or something is left over.
func (r *Reader) End() error {
	if r.bad || r.at < len(r.in) {
		return ErrMalformed
	}
	return nil
}

// Coder writes a message or reads one. So one function of a type says which fields the type has, and in which
// order:
//
//	func (q *Read) question(c *wire.Coder) {
//		wire.Number(c, &q.Most)
//		c.Rest(&q.Key)
//	}
//
// Writing does not change the message, so several goroutines may write it at once. Coder is a struct, because
// calls through an interface cost three times as much.
type Coder struct {
	reading bool
	in      Reader
	out     []byte
	parts   [][]byte // what was written before out, if there was a large Value
	rest    []byte   // the end of what was written
	open    int      // how many parts are open: see Open
}

// Encoder returns a Coder that writes, with room for so many bytes.
func Encoder(size int) Coder { return Coder{out: make([]byte, 0, size)} }

// Decoder returns a Coder that reads b. The byte strings of the message are parts of b.
func Decoder(b []byte) Coder { return Coder{reading: true, in: NewReader(b)} }

// unused has Coders whose memory can be used again.
var unused = sync.Pool{New: func() any { return new(Coder) }}

// Borrow returns a pointer to a copy of c. Return gives the copy's memory back. They are for messages whose
// methods are called through an interface. There each message would allocate a new Coder, which costs a few
// hundred nanoseconds.
func Borrow(c Coder) *Coder {
	borrowed := unused.Get().(*Coder)
	*borrowed = c
	return borrowed
}

// Return ends the use of a Coder that Borrow has returned.
func (c *Coder) Return() {
	*c = Coder{}
	unused.Put(c)
}

// Reading reports whether the Coder reads.
func (c *Coder) Reading() bool { return c.reading }

// Written returns what was written, in two parts. The second part is the byte string that Rest was given, not
// a copy. A message with a Value has Parts instead.
func (c *Coder) Written() (head, rest []byte) { return c.out, c.rest }

// Whole returns what was written in one part, which is valid until Reset.
func (c *Coder) Whole() []byte {
	c.out = append(c.out, c.rest...)
	c.rest = nil
	return c.out
}

// Reset begins another message, in the memory of the one that Whole has returned.
func (c *Coder) Reset() { c.out, c.rest = c.out[:0], nil }

// Parts returns what was written, in parts that belong together. Large byte strings that Value and Rest were
// given are among them, not copies.
func (c *Coder) Parts() [][]byte {
	parts := append(c.parts, c.out)
	if len(c.rest) > 0 {
		parts = append(parts, c.rest)
	}
	return parts
}

// End returns ErrMalformed if what was read is not a message, or more than one.
func (c *Coder) End() error { return c.in.End() }

// Optional reports whether there are more fields, at the end of the input. An encoder has them if present says so.
func (c *Coder) Optional(present bool) bool {
	if c.reading {
		return c.in.at < len(c.in.in)
	}
	return present
}

// Check says what must be true for a message. If it is not, the message that is read is malformed.
func (c *Coder) Check(ok bool) {
	if c.reading && !ok {
		c.in.Fail()
	}
}

// uint writes a number. Unlike binary.AppendUvarint it does not write the slice's pointer each time, which
// costs more than the rest while the garbage collector runs.
func (c *Coder) uint(v uint64) {
	for ; v >= 0x80; v >>= 7 {
		c.out = append(c.out, byte(v)|0x80)
	}
	c.out = append(c.out, byte(v))
}

// Number codes a number. One that does not fit its type, or is negative, is malformed.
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

// Int codes a number that may be negative: 0, -1, 1, -2, 2 are written as 0, 1, 2, 3, 4.
func (c *Coder) Int(v *int64) {
	if c.reading {
		*v = c.in.Int()
	} else {
		c.uint(uint64(*v<<1) ^ uint64(*v>>63))
	}
}

// Byte codes a small number as one byte.
func Byte[T ~uint8](c *Coder, v *T) {
	if c.reading {
		*v = T(c.in.Byte())
	} else {
		c.out = append(c.out, byte(*v))
	}
}

// Flags codes up to eight booleans as one byte; the first one is bit 0.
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

// Bytes codes a byte string with its length in front.
func (c *Coder) Bytes(b *[]byte) {
	if c.reading {
		*b = c.in.Bytes()
	} else {
		c.uint(uint64(len(*b)))
		c.out = append(c.out, *b...)
	}
}

// Value is Bytes, but a byte string of more than MaxCopied is not copied when it is written: see Parts.
func (c *Coder) Value(b *[]byte) {
	if c.reading || c.open > 0 || len(*b) <= MaxCopied {
		c.Bytes(b)
		return
	}
	c.uint(uint64(len(*b)))
	c.parts = append(c.parts, c.out, *b)
	c.out = nil
}

// Rest codes a byte string that ends the message, or the part that is open. It has no length in front.
func (c *Coder) Rest(b *[]byte) {
	switch {
	case c.reading:
		*b = c.in.Rest()
	case c.open > 0:
		c.out = append(c.out, *b...)
	default:
		c.rest = *b
	}
}

// Count codes how many elements follow, and returns the number. Each element takes at least size bytes. It
// returns 0 if the number is not possible.
func (c *Coder) Count(n, size int) int {
	if c.reading {
		return c.in.Count(size)
	}
	c.uint(uint64(n))
	return n
}

// List codes the length of a list. The caller then codes each element, which takes at least size bytes.
func List[T any](c *Coder, list *[]T, size int) {
	if n := c.Count(len(*list), size); c.reading {
		*list = make([]T, n)
	}
}

// Part remembers what is around an open part.
type Part struct {
	at int    // where the part begins in what is written
	in Reader // what follows the part in what is read
}

// Open begins a part of a message that has its length in front, such as a message in another one. Close ends
// it.
func (c *Coder) Open() (around Part) {
	c.open++
	if c.reading {
		part := c.in.Bytes()
		around.in, c.in = c.in, Reader{in: part, bad: c.in.bad}
	}
	around.at = len(c.out)
	return around
}

// Close ends the part that Open has begun. All of it must have been read.
func (c *Coder) Close(around Part) {
	c.open--
	if !c.reading {
		var size [binary.MaxVarintLen64]byte
		n := binary.PutUvarint(size[:], uint64(len(c.out)-around.at))
		c.out = append(c.out, size[:n]...) // makes room; slices.Insert would allocate memory for size
		copy(c.out[around.at+n:], c.out[around.at:])
		copy(c.out[around.at:], size[:n])
		return
	}
	if c.in.End() != nil {
		c.in.Fail()
		return
	}
	c.in = around.in
}

// How a request to another node fails.
var (
	// ErrNotSent means that the request was certainly not delivered. Nothing took effect, and the request may
	// be made again anywhere.
	ErrNotSent = errors.New("not sent")
	// ErrLost means that the connection broke, or the caller's context ended, while the request was on its
	// way or being carried out. The request may or may not take effect.
	ErrLost = errors.New("sent, but the answer was lost")
	// ErrTooLarge means that a body exceeds Lane.MaxBody. With ErrNotSent it is the body of the request.
	// Alone it is the body of the reply, and the request was carried out. Use the Bulk lane.
	ErrTooLarge = errors.New("body too large for the lane")
)

// MaxCopied is the size in bytes up to which a part of a body is copied when it is sent. A larger part is
// sent from where it is.
const MaxCopied = 64 << 10

// Length returns how many bytes the parts of a body have.
func Length(body [][]byte) (n int) {
	for _, part := range body {
		n += len(part)
	}
	return n
}

// released has the memory of large bodies that can be used again, as *[]byte.
var released sync.Pool

// NewBody returns memory for a body that arrives.
func NewBody(size int) []byte {
	if size > MaxCopied {
		if b, _ := released.Get().(*[]byte); b != nil && cap(*b) >= size && cap(*b) <= size+size/8 {
			return (*b)[:size]
		}
	}
	return make([]byte, size)
}

// Release gives back the memory of a reply that is not used any more. Calling it is optional. Without it,
// clearing new memory for large replies, and collecting it as garbage, takes as long as copying them.
func Release(reply []byte) {
	if cap(reply) > MaxCopied {
		released.Put(&reply)
	}
}
