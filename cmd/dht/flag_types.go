package main

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"

	"pipelinedht/httpapi"
)

// size is a flag's number of bytes: 4096, 64KiB or 64k, 16MiB or 16Mi, 1TiB. MB is refused, because
// it has two meanings: a million bytes, and 1024 times 1024.
type size int

// sizeUnits are the suffixes with which sizes are printed, the largest first.
var sizeUnits = []struct {
	suffix string
	bytes  int
}{{"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}

// maxSize keeps a size times its unit within an int.
const maxSize = 1 << 50

// sizeText matches a number, the first letter of its unit, and the rest of the unit.
var sizeText = regexp.MustCompile(`^(\d+) ?(?:B|([KMGTkmgt])([iI]?[bB]?))?$`)

// String implements pflag.Value.
func (s *size) String() string {
	for _, unit := range sizeUnits {
		if n := int(*s); n != 0 && n%unit.bytes == 0 {
			return strconv.Itoa(n/unit.bytes) + unit.suffix
		}
	}
	return strconv.Itoa(int(*s))
}

// Set implements pflag.Value.
func (s *size) Set(text string) error {
	parts := sizeText.FindStringSubmatch(text)
	if parts == nil {
		return errors.New("not a size: give a number of bytes, or one such as 64KiB, 16MiB, 1GiB")
	}
	unit, shift := strings.ToUpper(parts[2]), 0
	if unit != "" {
		shift = 10 * (1 + strings.Index("KMGT", unit))
	}
	if strings.EqualFold(parts[3], "B") {
		return fmt.Errorf("%sB may be decimal or binary: write %s%[1]siB", unit, parts[1])
	}
	n, err := strconv.ParseUint(parts[1], 10, 64)
	if err != nil || n > uint64(maxSize)>>shift {
		return errors.New("too large: give at most 1024TiB")
	}
	*s = size(n << shift)
	return nil
}

// Type implements pflag.Value.
func (s *size) Type() string { return "size" }

// byteRate is a size per second. It may be written 50MiB/s.
type byteRate struct{ *size }

// Set implements pflag.Value.
func (r byteRate) Set(text string) error { return r.size.Set(strings.TrimSuffix(text, "/s")) }

// timeToLive is a flag with what DHT-TTL may have over HTTP.
type timeToLive time.Duration

// String implements pflag.Value.
func (t *timeToLive) String() string { return time.Duration(*t).String() }

// Set implements pflag.Value.
func (t *timeToLive) Set(text string) error {
	ttl, err := httpapi.ParseTTL(text)
	*t = timeToLive(ttl)
	return err
}

// Type implements pflag.Value.
func (t *timeToLive) Type() string { return "time" }

// encodedFlag is the flag --encoded: what names a key, or how keys begin, is percent-encoded.
type encodedFlag bool

func (e *encodedFlag) addTo(g flagGroup, what string) {
	g.BoolVar((*bool)(e), "encoded", false, what+" is percent-encoded, as 'dht keys' prints keys")
}

// decode returns the key or prefix that text stands for.
func (e encodedFlag) decode(text string) (string, error) {
	if !e {
		return text, nil
	}
	decoded, err := url.PathUnescape(text)
	if err != nil {
		return "", fmt.Errorf("%w: %q is not percent-encoded: %w", errUsage, shortened(text), err)
	}
	return decoded, nil
}

// list is a flag with several names or addresses. It may be repeated.
type list struct {
	entries []string
	given   bool // else entries are the default
}

// String implements pflag.Value.
func (l *list) String() string { return "[" + strings.Join(l.entries, ",") + "]" }

// Set implements pflag.Value.
func (l *list) Set(text string) error {
	if !l.given {
		l.entries, l.given = nil, true
	}
	l.entries = append(l.entries, entriesOf(text)...)
	return nil
}

// Type implements pflag.Value.
func (l *list) Type() string { return "stringSlice" }

// entriesOf splits a list as people write it, or save it in a file: "a:1, b:2", or an entry on each line.
func entriesOf(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool {
		const byteOrderMark = '\uFEFF'
		return unicode.IsSpace(r) || strings.ContainsRune(`,;"`, r) || r == byteOrderMark
	})
}
