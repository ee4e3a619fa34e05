package record

import (
	"encoding/binary"
	"encoding/hex"
	"math/bits"
	"unicode/utf16"
	"unicode/utf8"
)

// This file escapes and unescapes JSON strings. A "plain" byte needs no escape: it is not a quote, backslash or control
// character. Values that are themselves JSON contain a quote every few bytes, so runs of plain bytes are too short to
// justify calling copy. Instead, the loops copy an eight-byte word and then advance past its leading plain bytes.

const (
	wordBytes = 8
	eachByte  = 0x0101010101010101 // multiplying a byte by this repeats it across a word
	highBits  = 0x80 * eachByte
)

// loadWord returns the eight bytes starting at text[i]. It pads with zeros, which end a run of plain bytes.
func loadWord(text []byte, i int) uint64 {
	if i+wordBytes <= len(text) {
		return binary.LittleEndian.Uint64(text[i : i+wordBytes])
	}
	var word uint64
	for j := len(text) - 1; j >= i; j-- {
		word = word<<8 | uint64(text[j])
	}
	return word
}

// plainBytes returns the number of leading bytes in word that need no escape. Each subtraction sets the high bit of
// matching bytes. A borrow can also mark later bytes, but never a byte before the first match.
func plainBytes(word uint64) int {
	controls := word - ' '*eachByte
	quotes := (word ^ ('"' * eachByte)) - eachByte
	backslashes := (word ^ ('\\' * eachByte)) - eachByte
	isASCII := ^word & highBits
	return bits.TrailingZeros64((controls|quotes|backslashes)&isASCII) / 8
}

// plainLength returns how many bytes at the start of text need no JSON escape.
func plainLength(text []byte) int {
	for i := 0; ; i += wordBytes {
		plain := plainBytes(loadWord(text, i))
		if plain < wordBytes {
			return i + plain
		}
	}
}

// escapeLetters maps a byte to the letter of its backslash escape, and escapedBytes maps the letter back. Zero means
// that there is no such escape.
var (
	escapeLetters = [256]byte{'"': '"', '\\': '\\', '\n': 'n', '\r': 'r', '\t': 't'}
	escapedBytes  = [256]byte{'"': '"', '\\': '\\', 'n': '\n', 'r': '\r', 't': '\t', 'b': '\b', 'f': '\f', '/': '/'}
)

// escapeRoom is the most output, in bytes, that one iteration of escape's loop may write.
const escapeRoom = wordBytes + escapeLength

// escape escapes as much of src as fits into dst. dst needs at least escapeRoom bytes to make progress.
func escape(dst, src []byte) (written, read int) {
	for written+escapeRoom <= len(dst) {
		word := loadWord(src, read)
		binary.LittleEndian.PutUint64(dst[written:written+wordBytes], word)
		plain := plainBytes(word)
		if plain == wordBytes {
			written += wordBytes
			read += wordBytes
			continue
		}

		written += plain
		read += plain
		if read == len(src) {
			break
		}

		letter := escapeLetters[src[read]]
		if letter != 0 {
			dst[written] = '\\'
			dst[written+1] = letter
			written += 2
		} else {
			written += copy(dst[written:], `\u00`)
			written += hex.Encode(dst[written:], src[read:read+1])
		}
		read++
	}
	return written, read
}

// unescape decodes a JSON string from src, which starts after the opening quote, and consumes the closing quote. dst
// must be at least wordBytes longer than src. ok is false if the string is invalid or has an unpaired surrogate.
func unescape(dst, src []byte) (written, read int, ok bool) {
	for {
		word := loadWord(src, read)
		binary.LittleEndian.PutUint64(dst[written:written+wordBytes], word)
		plain := plainBytes(word)
		if plain == wordBytes {
			written += wordBytes
			read += wordBytes
			continue
		}

		written += plain
		read += plain
		if read+1 >= len(src) || src[read] != '\\' {
			return written, read + 1, read < len(src) && src[read] == '"'
		}

		c := escapedBytes[src[read+1]]
		if c != 0 {
			dst[written] = c
			written++
			read += 2
			continue
		}

		r, length := escapedRune(src[read:])
		if length == 0 {
			return 0, 0, false
		}
		written += utf8.EncodeRune(dst[written:], r)
		read += length
	}
}

// escapeLength is the length of an escape such as \udce4.
const escapeLength = 6

// escapedRune decodes the \u escape or the surrogate pair at the start of text. length is 0 if there is neither.
func escapedRune(text []byte) (r rune, length int) {
	first, ok := escapedUnit(text)
	switch {
	case !ok:
		return 0, 0
	case !utf16.IsSurrogate(first):
		return first, escapeLength
	}

	second, _ := escapedUnit(text[escapeLength:])
	r = utf16.DecodeRune(first, second)
	if r == utf8.RuneError {
		return 0, 0
	}
	return r, 2 * escapeLength
}

// escapedUnit returns the UTF-16 code unit of the \u escape at the start of text.
func escapedUnit(text []byte) (unit rune, ok bool) {
	if len(text) < escapeLength || string(text[:2]) != `\u` {
		return 0, false
	}
	var code [2]byte
	if _, err := hex.Decode(code[:], text[2:escapeLength]); err != nil {
		return 0, false
	}
	return rune(binary.BigEndian.Uint16(code[:])), true
}
