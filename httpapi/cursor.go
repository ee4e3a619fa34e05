package httpapi

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"strings"
)

// cursorMark begins a position that is not the key itself, but its base64, because JSON has no place for a
// key that is not UTF-8. A checksum stands behind the key. So a key that begins with the mark is still taken
// for itself. (Unicode promises that U+FDD0 never becomes a character, so such keys are rare.)
const cursorMark = "\uFDD0"

func encodeCursor(key []byte) string {
	sum := binary.BigEndian.AppendUint32(bytes.Clone(key), crc32.ChecksumIEEE(key))
	return cursorMark + base64.RawURLEncoding.EncodeToString(sum)
}

// cursorFor returns the parameter after for a key. In a URL it need not be UTF-8.
func cursorFor(key []byte) string {
	if text := string(key); string(parseCursor(text)) == text {
		return text
	}
	return encodeCursor(key)
}

// parseCursor returns the key in the parameter after.
func parseCursor(text string) []byte {
	if encoded, found := strings.CutPrefix(text, cursorMark); found {
		sum, err := base64.RawURLEncoding.DecodeString(encoded)
		if end := len(sum) - crc32.Size; err == nil && end >= 0 && crc32.ChecksumIEEE(sum[:end]) == binary.BigEndian.Uint32(sum[end:]) {
			return sum[:end]
		}
	}
	return []byte(text)
}
