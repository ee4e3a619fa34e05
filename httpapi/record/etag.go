package record

import (
	"strconv"
	"strings"
)

// VersionOf returns the version in an entity tag, with or without its quotes. ok is false if no node has made
// the tag.
//
// Proxies that compress an answer change its tag:
//
//	"1797526490977938"        as the node sends it
//	W/"1797526490977938"      nginx, Varnish
//	"1797526490977938-gzip"   Apache; others put ";" or ":" in front of the name
//
// A version stands for one value only. So whatever a proxy has added, the tag still names this value.
func VersionOf(tag string) (version uint64, ok bool) {
	tag = strings.Trim(strings.TrimPrefix(tag, "W/"), `"`)
	end := strings.IndexFunc(tag, func(c rune) bool { return c < '0' || c > '9' })
	digits := tag
	if end >= 0 {
		digits = tag[:end]
		if c := tag[end] | 0x20; c >= 'a' && c <= 'z' {
			return 0, false // such as a hash in hexadecimal digits
		}
	}
	version, err := strconv.ParseUint(digits, 10, 64)
	return version, err == nil && strconv.FormatUint(version, 10) == digits
}
