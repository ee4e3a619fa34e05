package httpapi

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"strings"

	"pipelinedht/partition"
)

// cursorMark starts an encoded pagination cursor. A cursor is usually the last key itself, but JSON cannot hold a key
// that is not UTF-8. Such a key is encoded as cursorMark followed by the base64 of the key and its checksum. The
// checksum distinguishes it from a literal key that starts with the mark. U+FDD0 is a Unicode noncharacter, so such
// keys are rare.
const cursorMark = "\uFDD0"

// cursorParameter returns the query parameter that carries the cursor for the next page.
func cursorParameter(l *partition.Listing) string {
	if l.Reverse {
		return "before"
	}
	return "after"
}

func encodeCursor(key []byte) string {
	sum := binary.BigEndian.AppendUint32(bytes.Clone(key), crc32.ChecksumIEEE(key))
	return cursorMark + base64.RawURLEncoding.EncodeToString(sum)
}

// cursorFor returns the cursor to put in a URL for key. URLs can hold any bytes, so the key is encoded only if it looks
// like an encoded cursor.
func cursorFor(key []byte) string {
	if text := string(key); string(parseCursor(text)) == text {
		return text
	}
	return encodeCursor(key)
}

// parseCursor decodes a pagination cursor into a key. Text that is not a valid encoded cursor is itself the key.
func parseCursor(text string) []byte {
	if encoded, found := strings.CutPrefix(text, cursorMark); found {
		sum, err := base64.RawURLEncoding.DecodeString(encoded)
		if end := len(sum) - crc32.Size; err == nil && end >= 0 && crc32.ChecksumIEEE(sum[:end]) == binary.BigEndian.Uint32(sum[end:]) {
			return sum[:end]
		}
	}
	return []byte(text)
}
