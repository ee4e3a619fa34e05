package importfile

import (
	"encoding/binary"
	"fmt"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/transform"
)

// wideDecoder converts UTF-16 or UTF-32 to UTF-8, and fails on invalid input. The x/text decoders substitute U+FFFD
// instead, which is indistinguishable from a real U+FFFD in the file.
type wideDecoder struct {
	transform.NopResetter
	order     binary.ByteOrder
	unitBytes int
}

var (
	utf16LE = wideDecoder{order: binary.LittleEndian, unitBytes: 2}
	utf16BE = wideDecoder{order: binary.BigEndian, unitBytes: 2}
	utf32LE = wideDecoder{order: binary.LittleEndian, unitBytes: 4}
	utf32BE = wideDecoder{order: binary.BigEndian, unitBytes: 4}
)

// Transform implements transform.Transformer.
func (d wideDecoder) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	for nSrc < len(src) {
		r, size := d.decodeRune(src[nSrc:])
		switch {
		case size == 0 && atEOF:
			return nDst, nSrc, fmt.Errorf("the file ends within a character of UTF-%d: it is truncated", 8*d.unitBytes)
		case size == 0:
			return nDst, nSrc, transform.ErrShortSrc
		case !utf8.ValidRune(r):
			return nDst, nSrc, fmt.Errorf("the file is corrupt: it is UTF-%d, but contains the invalid code point %#x", 8*d.unitBytes, uint32(r))
		case nDst+utf8.RuneLen(r) > len(dst):
			return nDst, nSrc, transform.ErrShortDst
		}

		nDst += utf8.EncodeRune(dst[nDst:], r)
		nSrc += size
	}
	return nDst, nSrc, nil
}

// decodeRune returns the first code point, which may be invalid, and its size. The size is 0 if src ends within it.
func (d wideDecoder) decodeRune(src []byte) (r rune, size int) {
	switch {
	case len(src) < d.unitBytes:
		return 0, 0
	case d.unitBytes == 4:
		return rune(d.order.Uint32(src)), 4
	}

	first := rune(d.order.Uint16(src))
	switch {
	case !utf16.IsSurrogate(first):
		return first, 2
	case len(src) < 4:
		return 0, 0
	}

	pair := utf16.DecodeRune(first, rune(d.order.Uint16(src[2:])))
	if pair == utf8.RuneError {
		return first, 2
	}
	return pair, 4
}
