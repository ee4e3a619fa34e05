package cli

import (
	"strings"

	"github.com/spf13/pflag"
)

// singleValue wraps the value of a flag that keeps only the last of its occurrences, and notices when one is lost.
type singleValue struct {
	pflag.Value
	isSet      bool
	isReplaced bool // an occurrence has replaced a different value of an earlier one
}

// Set implements pflag.Value. It compares parsed values, so 60s equals 1m.
func (v *singleValue) Set(text string) error {
	earlier := v.String()
	if err := v.Value.Set(text); err != nil {
		return err
	}
	v.isReplaced = v.isReplaced || (v.isSet && v.String() != earlier)
	v.isSet = true
	return nil
}

// isRepeatable reports whether a flag collects the values of all its occurrences.
func isRepeatable(f *pflag.Flag) bool {
	return strings.HasSuffix(f.Value.Type(), "Slice") || strings.HasSuffix(f.Value.Type(), "Array")
}

// warnRepeatedFlags warns about each flag that has dropped a value. Otherwise a backup with two prefixes would silently
// omit keys. The warning quotes no value, because a value may be a secret.
func (p *Program) warnRepeatedFlags(flags *pflag.FlagSet) {
	flags.Visit(func(f *pflag.Flag) {
		if v, ok := f.Value.(*singleValue); ok && v.isReplaced {
			p.Warnf("--%s takes one value, but was given different ones: only the last is used", f.Name)
		}
	})
}
