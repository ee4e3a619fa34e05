package serve

import (
	"strings"

	"pipelinedht/cmd/dht/cli"
)

// rateFlag is a size per second. It may be written 50MiB/s.
type rateFlag struct{ *cli.SizeFlag }

// Set implements pflag.Value.
func (r rateFlag) Set(text string) error { return r.SizeFlag.Set(strings.TrimSuffix(text, "/s")) }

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
		l.entries = nil
		l.changed = true
	}
	l.entries = append(l.entries, cli.SplitList(text)...)
	return nil
}

// Type implements pflag.Value.
func (l *listFlag) Type() string { return "stringSlice" }
