package record

import (
	"strconv"
	"strings"
)

// VersionOf returns the version in an ETag, with or without its quotes. ok is false if the tag is not a node's.
//
// Proxies that compress a response change its ETag:
//
//	"1797526490977938"        as the node sends it
//	W/"1797526490977938"      nginx, Varnish
//	"1797526490977938-gzip"   Apache; others separate the suffix with ";" or ":"
//
// A version identifies exactly one value, so the tag still names that value whatever a proxy has added.
func VersionOf(tag string) (version uint64, ok bool) {
	tag = strings.Trim(strings.TrimPrefix(tag, "W/"), `"`)
	end := strings.IndexFunc(tag, func(c rune) bool { return c < '0' || c > '9' })
	digits := tag
	if end >= 0 {
		digits = tag[:end]
		if c := tag[end] | 0x20; c >= 'a' && c <= 'z' {
			return 0, false // for example, a hash in hexadecimal
		}
	}
	version, err := strconv.ParseUint(digits, 10, 64)
	return version, err == nil && strconv.FormatUint(version, 10) == digits
}
