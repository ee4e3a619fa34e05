package httpapi

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"strings"

	"pipelinedht/partition"
)

// The pagination cursor is usually the last key itself. But JSON cannot hold a key
// that is not UTF-8. Such a cursor is cursorMark, followed by the base64 of the key and its checksum. Thanks to the
// checksum, a key that happens to start with the mark is still taken literally. (U+FDD0 is a Unicode noncharacter,
// so such keys are rare.)
const cursorMark = "\uFDD0"

// cursorParameter returns the name of the bound that moves from page to page.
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

// cursorFor returns the cursor for a key in a URL, where it need not be UTF-8.
func cursorFor(key []byte) string {
	if text := string(key); string(parseCursor(text)) == text {
		return text
	}
	return encodeCursor(key)
}

// parseCursor returns the key that a cursor stands for.
func parseCursor(text string) []byte {
	if encoded, found := strings.CutPrefix(text, cursorMark); found {
		sum, err := base64.RawURLEncoding.DecodeString(encoded)
		if end := len(sum) - crc32.Size; err == nil && end >= 0 && crc32.ChecksumIEEE(sum[:end]) == binary.BigEndian.Uint32(sum[end:]) {
			return sum[:end]
		}
	}
	return []byte(text)
}
