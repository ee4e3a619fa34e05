package keys

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi"
)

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

// limitFlag is the flag --limit: how many keys a listing prints, or 0 for all.
type limitFlag int

func addLimitFlag(g cli.FlagGroup, usage string) *limitFlag {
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
