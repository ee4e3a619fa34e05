package record

import (
	"strconv"
	"strings"
)

// Absent is the ETag of a missing key, without its quotes. A condition accepts it in place of a version.
const Absent = "absent"

// IsAbsent reports whether an ETag, with or without its quotes, is that of a missing key. Like VersionOf, it ignores what
// a proxy has added.
func IsAbsent(tag string) bool {
	suffix, ok := strings.CutPrefix(opaque(tag), Absent)
	return ok && isProxySuffix(suffix)
}

// opaque returns an ETag without its quotes and its mark of weakness.
func opaque(tag string) string { return strings.Trim(strings.TrimPrefix(tag, "W/"), `"`) }

// isProxySuffix reports whether text is empty or starts with a separator. A letter or digit would make the whole tag a
// different one, such as a hash in hexadecimal.
func isProxySuffix(text string) bool {
	if text == "" {
		return true
	}
	lower := text[0] | 0x20
	return (lower < 'a' || lower > 'z') && (text[0] < '0' || text[0] > '9')
}

// VersionOf returns the version in an ETag, with or without its quotes. ok is false if the tag is not that of a value.
//
// Proxies that compress a response change its ETag:
//
//	"1797526490977938"        as the node sends it
//	W/"1797526490977938"      nginx, Varnish
//	"1797526490977938-gzip"   Apache; others separate the suffix with ";" or ":"
//
// A version identifies exactly one value, so the tag still names that value whatever a proxy has added.
func VersionOf(tag string) (version uint64, ok bool) {
	digits := opaque(tag)
	if end := strings.IndexFunc(digits, func(c rune) bool { return c < '0' || c > '9' }); end >= 0 {
		if !isProxySuffix(digits[end:]) {
			return 0, false
		}
		digits = digits[:end]
	}
	version, err := strconv.ParseUint(digits, 10, 64)
	return version, err == nil && strconv.FormatUint(version, 10) == digits
}
