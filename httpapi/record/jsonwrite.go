package record

import (
	"bufio"
	"encoding/base64"
	"unicode/utf8"
)

// WriteMember writes a member of a JSON object as "name":"text". If text is not UTF-8 or has a C1 control
// character, it writes "name64" with text in base64 instead.
func WriteMember[T string | []byte](w *bufio.Writer, name string, text T) {
	w.WriteByte('"')
	w.WriteString(name)
	if isUTF8(text) && !HasC1(text) {
		w.WriteString(`":`)
		WriteString(w, text)
		return
	}
	w.WriteString(`64":`)
	writeBase64(w, text)
}

func writeBase64[T string | []byte](w *bufio.Writer, text T) {
	w.WriteByte('"')
	const chunk = 3 << 8 // a multiple of 3, so that only the last chunk needs padding
	for len(text) > 0 {
		n := min(len(text), chunk)
		w.Write(base64.StdEncoding.AppendEncode(w.AvailableBuffer(), []byte(text[:n])))
		text = text[n:]
	}
	w.WriteByte('"')
}

// isUTF8 is like utf8.Valid, but also accepts a string without copying it.
func isUTF8[T string | []byte](text T) bool {
	switch text := any(text).(type) {
	case string:
		return utf8.ValidString(text)
	case []byte:
		return utf8.Valid(text)
	}
	return false
}

// isText reports whether value is UTF-8 with no control characters but tab, CR and LF.
func isText(value []byte) bool {
	for start := 0; start < len(value); start += wordBytes {
		word := loadWord(value, start)
		isPrintableASCII := (word|(word-' '*eachByte))&highBits == 0
		if isPrintableASCII {
			continue
		}

		for i := start; i < min(start+wordBytes, len(value)); i++ {
			c := value[i]
			if (c < ' ' && !isSpace(c)) || (c == 0xC2 && isC1(value, i)) {
				return false
			}
		}
	}
	return utf8.Valid(value)
}

// HasC1 reports whether text has a C1 control character, U+0080 to U+009F. Some of these start terminal escape
// sequences.
func HasC1[T string | []byte](text T) bool {
	for i := range len(text) {
		if text[i] == 0xC2 && isC1(text, i) {
			return true
		}
	}
	return false
}

// isC1 reports whether the byte 0xC2 at i starts a C1 control character.
func isC1[T string | []byte](text T, i int) bool { return i+1 < len(text) && text[i+1] < 0xA0 }

// WriteString writes text, which must be UTF-8, as a JSON string.
func WriteString[T string | []byte](w *bufio.Writer, text T) {
	w.WriteByte('"')
	for rest := []byte(text); len(rest) > 0; {
		buf := w.AvailableBuffer()
		if cap(buf) < escapeRoom {
			buf = make([]byte, 4*escapeRoom) // enough to fill w, which then flushes
		}

		written, read := escape(buf[:cap(buf)], rest)
		if _, err := w.Write(buf[:written]); err != nil {
			return
		}
		rest = rest[read:]
	}
	w.WriteByte('"')
}
