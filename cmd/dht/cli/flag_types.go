package cli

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

// SizeFlag is a number of bytes: 4096, 64KiB or 64k, 16MiB or 16Mi, 1TiB. MB is rejected as ambiguous: it may be
// decimal or binary.
type SizeFlag int

// sizeUnits are the units for printing sizes, largest first.
var sizeUnits = []struct {
	suffix string
	bytes  int
}{{"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}

// maxSize is the largest accepted size in bytes. It is low enough that applying a unit cannot overflow.
const maxSize = 1 << 50

// sizePattern matches a number, the first letter of its unit, and the rest of the unit.
var sizePattern = regexp.MustCompile(`^(\d+) ?(?:B|([KMGTkmgt])([iI]?[bB]?))?$`)

// String implements pflag.Value.
func (s *SizeFlag) String() string {
	for _, unit := range sizeUnits {
		if n := int(*s); n != 0 && n%unit.bytes == 0 {
			return strconv.Itoa(n/unit.bytes) + unit.suffix
		}
	}
	return strconv.Itoa(int(*s))
}

// Set implements pflag.Value.
func (s *SizeFlag) Set(text string) error {
	parts := sizePattern.FindStringSubmatch(text)
	if parts == nil {
		return errors.New("not a size: give a number of bytes, or one such as 64KiB, 16MiB, 1GiB")
	}

	unit := strings.ToUpper(parts[2])
	shift := 0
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
	*s = SizeFlag(n << shift)
	return nil
}

// Type implements pflag.Value.
func (s *SizeFlag) Type() string { return "size" }

// durationFlag is a duration that may also be written like a TTL: as a number of seconds, or in days.
type durationFlag time.Duration

// TimeVar adds a flag for a duration, which may also be a number of seconds or days.
func (g FlagGroup) TimeVar(d *time.Duration, name, shorthand string, value time.Duration, usage string) {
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

// decimalFlag makes a pflag integer flag ignore leading zeros. pflag would read 010 as octal, but such a number usually
// comes from date(1) or printf and is decimal.
type decimalFlag struct{ pflag.Value }

var leadingZeros = regexp.MustCompile(`^([+-]?)0+(\d)`)

// Set implements pflag.Value.
func (d decimalFlag) Set(text string) error {
	return d.Value.Set(leadingZeros.ReplaceAllString(text, "$1$2"))
}

// EncodedFlag is the flag --encoded: keys and prefixes on the command line are percent-encoded.
type EncodedFlag bool

// AddTo adds --encoded to the group. The second argument names the affected operands in the help, such as "KEY".
func (e *EncodedFlag) AddTo(g FlagGroup, what string) {
	g.BoolVar((*bool)(e), "encoded", false, what+" is percent-encoded, as 'dht keys' prints keys")
}

// Decode percent-decodes text if --encoded was given, and otherwise returns it unchanged.
func (e EncodedFlag) Decode(text string) (string, error) {
	if !e {
		return text, nil
	}
	decoded, err := url.PathUnescape(text)
	if err != nil {
		return "", fmt.Errorf("%w: %q is not percent-encoded: %w", ErrUsage, Truncate(text), err)
	}
	return decoded, nil
}

// DecodeKey is like Decode, but rejects an empty key.
func (e EncodedFlag) DecodeKey(arg string) (string, error) {
	key, err := e.Decode(arg)
	if err == nil && key == "" {
		err = fmt.Errorf("%w: the key is empty", ErrUsage)
	}
	return key, err
}

// SplitList splits a list at commas, semicolons, quotes and white space, so that a pasted line or a file works.
func SplitList(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool {
		const byteOrderMark = '\uFEFF'
		return unicode.IsSpace(r) || strings.ContainsRune(`,;"`, r) || r == byteOrderMark
	})
}

// MaxValueBytes is the upper limit of a node's --max-value. A primary buffers up to 32 MiB of unreplicated writes, and
// must be able to send them in one message (host.maxPartitionBytes).
const MaxValueBytes = 32 << 20
