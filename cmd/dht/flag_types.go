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

	"github.com/spf13/pflag"

	"pipelinedht/httpapi"
)

// sizeFlag is a number of bytes: 4096, 64KiB or 64k, 16MiB or 16Mi, 1TiB. MB is rejected as ambiguous: it may be
// decimal or binary.
type sizeFlag int

// sizeUnits are the units for printing sizes, largest first.
var sizeUnits = []struct {
	suffix string
	bytes  int
}{{"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}

// maxSize is the largest size. It is low enough that applying a unit cannot overflow.
const maxSize = 1 << 50

// sizePattern matches a number, the first letter of its unit, and the rest of the unit.
var sizePattern = regexp.MustCompile(`^(\d+) ?(?:B|([KMGTkmgt])([iI]?[bB]?))?$`)

// String implements pflag.Value.
func (s *sizeFlag) String() string {
	for _, unit := range sizeUnits {
		if n := int(*s); n != 0 && n%unit.bytes == 0 {
			return strconv.Itoa(n/unit.bytes) + unit.suffix
		}
	}
	return strconv.Itoa(int(*s))
}

// Set implements pflag.Value.
func (s *sizeFlag) Set(text string) error {
	parts := sizePattern.FindStringSubmatch(text)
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
	*s = sizeFlag(n << shift)
	return nil
}

// Type implements pflag.Value.
func (s *sizeFlag) Type() string { return "size" }

// rateFlag is a size per second. It may be written 50MiB/s.
type rateFlag struct{ *sizeFlag }

// Set implements pflag.Value.
func (r rateFlag) Set(text string) error { return r.sizeFlag.Set(strings.TrimSuffix(text, "/s")) }

// ttlFlag is a TTL with the syntax of the DHT-TTL header.
type ttlFlag time.Duration

// String implements pflag.Value.
func (t *ttlFlag) String() string { return time.Duration(*t).String() }

// Set implements pflag.Value.
func (t *ttlFlag) Set(text string) error {
	ttl, err := httpapi.ParseTTL(text)
	*t = ttlFlag(ttl)
	return err
}

// Type implements pflag.Value.
func (t *ttlFlag) Type() string { return "time" }

// durationFlag is a duration that may also be written like a TTL: as a number of seconds, or in days.
type durationFlag time.Duration

// durationVar adds a durationFlag to the group.
func (g flagGroup) durationVar(d *time.Duration, name, shorthand string, value time.Duration, usage string) {
	*d = value
	g.VarP((*durationFlag)(d), name, shorthand, usage)
}

// String implements pflag.Value.
func (d *durationFlag) String() string { return time.Duration(*d).String() }

// Set implements pflag.Value.
func (d *durationFlag) Set(text string) error {
	duration, err := time.ParseDuration(text)
	if err != nil {
		duration, err = httpapi.ParseTTL(text)
	}
	*d = durationFlag(duration)
	return err
}

// Type implements pflag.Value.
func (d *durationFlag) Type() string { return "duration" }

// decimalFlag wraps an integer flag of pflag, which would read 010 as octal. A number with leading zeros usually
// comes from date(1) or printf.
type decimalFlag struct{ pflag.Value }

var leadingZeros = regexp.MustCompile(`^([+-]?)0+(\d)`)

// Set implements pflag.Value.
func (d decimalFlag) Set(text string) error {
	return d.Value.Set(leadingZeros.ReplaceAllString(text, "$1$2"))
}

// limitFlag is the flag --limit: how many keys a listing prints, or 0 for all.
type limitFlag int

// limitFlag adds --limit to the group.
func (g flagGroup) limitFlag(usage string) *limitFlag {
	l := new(limitFlag)
	g.Var(l, "limit", usage)
	return l
}

// String implements pflag.Value.
func (l *limitFlag) String() string { return strconv.Itoa(int(*l)) }

// Set implements pflag.Value.
func (l *limitFlag) Set(text string) error {
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		return errors.New("give 1 or more, or leave the flag out for all keys")
	}
	*l = limitFlag(n)
	return nil
}

// Type implements pflag.Value.
func (l *limitFlag) Type() string { return "limit" }

// separatorFlag is the text between two values. It has escapes, because a newline is hard to type in a shell, and an
// argument cannot contain NUL.
type separatorFlag string

var separatorEscapes = strings.NewReplacer(`\\`, `\`, `\n`, "\n", `\r`, "\r", `\t`, "\t", `\0`, "\x00")

// String implements pflag.Value.
func (s *separatorFlag) String() string { return string(*s) }

// Set implements pflag.Value.
func (s *separatorFlag) Set(text string) error {
	*s = separatorFlag(separatorEscapes.Replace(text))
	return nil
}

// Type implements pflag.Value.
func (s *separatorFlag) Type() string { return "string" }

// endsRecords reports whether the separator must follow the last value too. A shell's read would drop that value
// otherwise.
func (s *separatorFlag) endsRecords() bool {
	return strings.HasSuffix(string(*s), "\n") || *s == "\x00"
}

// encodedFlag is the flag --encoded: keys and prefixes on the command line are percent-encoded.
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
		return "", fmt.Errorf("%w: %q is not percent-encoded: %w", errUsage, truncate(text), err)
	}
	return decoded, nil
}

// listFlag is a repeatable flag whose value is a list of names or addresses.
type listFlag struct {
	entries []string
	changed bool // false while entries is the default
}

// String implements pflag.Value.
func (l *listFlag) String() string { return "[" + strings.Join(l.entries, ",") + "]" }

// Set implements pflag.Value.
func (l *listFlag) Set(text string) error {
	if !l.changed {
		l.entries, l.changed = nil, true
	}
	l.entries = append(l.entries, splitList(text)...)
	return nil
}

// Type implements pflag.Value.
func (l *listFlag) Type() string { return "stringSlice" }

// splitList splits a list at commas, semicolons, quotes and white space, so that a pasted line or a file works.
func splitList(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool {
		const byteOrderMark = '\uFEFF'
		return unicode.IsSpace(r) || strings.ContainsRune(`,;"`, r) || r == byteOrderMark
	})
}
