package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"testing"
)

// One value of each type survives a round trip, and no truncated or extended input is accepted.
func TestReaderRejectsTruncatedInput(t *testing.T) {
	var c Coder
	largest, single, key, yes, no := uint64(math.MaxUint64), byte(7), []byte("key"), true, false
	Number(&c, &largest)
	Byte(&c, &single)
	c.Bytes(&key)
	c.Flags(&yes, &no, &yes)
	numbers := []uint64{300, 4}
	List(&c, &numbers, 1)
	for i := range numbers {
		Number(&c, &numbers[i])
	}
	w := c.Whole()

	read := func(b []byte) error {
		r := NewReader(b)
		number, single, key, flags := r.Uint(), r.Byte(), r.Bytes(), r.Byte()
		list := make([]uint64, r.Count(1))
		for i := range list {
			list[i] = r.Uint()
		}
		if err := r.End(); err != nil {
			return err
		}

		if number != math.MaxUint64 || single != 7 || !bytes.Equal(key, []byte("key")) || flags != 0b101 {
			t.Errorf("got %d %d %q %b", number, single, key, flags)
		}
		if len(list) != 2 || list[0] != 300 || list[1] != 4 {
			t.Errorf("list: got %v, want [300 4]", list)
		}
		return nil
	}

	if err := read(w); err != nil {
		t.Fatal(err)
	}
	for n := range len(w) {
		if err := read(w[:n]); !errors.Is(err, ErrMalformed) {
			t.Errorf("the first %d of %d bytes: error %v, want ErrMalformed", n, len(w), err)
		}
	}
	if err := read(append(bytes.Clone(w), 0)); !errors.Is(err, ErrMalformed) {
		t.Errorf("one byte too many: error %v, want ErrMalformed", err)
	}
}

// A length beyond the input must be an error, not an allocation.
func TestReaderRejectsLengthBeyondInput(t *testing.T) {
	w := append(binary.AppendUvarint(nil, 1<<60), 1)
	for name, read := range map[string]func(*Reader){
		"list":  func(r *Reader) { r.Count(1) },
		"bytes": func(r *Reader) { r.Bytes() },
	} {
		r := NewReader(w)
		if read(&r); r.End() == nil {
			t.Errorf("%s of 2^60 elements in one byte was accepted", name)
		}
	}
}
