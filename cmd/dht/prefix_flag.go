package main

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"
)

// prefixFlag is --prefix, which selects keys in the same way in every command that works on many. Some commands
// also take the prefix as an operand, or as KEY with --recursive.
type prefixFlag struct {
	given []string // each value on the command line; the last one counts
}

// prefixFlag adds --prefix to the group. usage has `PREFIX` in backquotes.
func (g flagGroup) prefixFlag(usage string) *prefixFlag {
	f := new(prefixFlag)
	g.Var(f, "prefix", usage)
	return f
}

// prefixOperandUsage is the usage of --prefix in a command whose operand is the prefix.
const prefixOperandUsage = "`PREFIX` the same as the argument"

// String implements pflag.Value.
func (f *prefixFlag) String() string {
	if !f.isSet() {
		return ""
	}
	return f.given[len(f.given)-1]
}

// Set implements pflag.Value.
func (f *prefixFlag) Set(text string) error {
	f.given = append(f.given, text)
	return nil
}

// Type implements pflag.Value.
func (f *prefixFlag) Type() string { return "string" }

func (f *prefixFlag) isSet() bool { return f.given != nil }

// insteadOf returns a check of the operands: none with --prefix, and otherwise what check allows. name is the
// operand that the flag replaces.
func (f *prefixFlag) insteadOf(name string, check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case !f.isSet():
			return check(cmd, args)
		case len(args) > 0:
			return fmt.Errorf("%wgive either %s or --prefix PREFIX", errFlag, name)
		}
		return nil
	}
}

// orOperands returns the prefix as the only operand if the flag was given, and otherwise args.
func (f *prefixFlag) orOperands(args []string) []string {
	if f.isSet() {
		return []string{f.String()}
	}
	return args
}

// decode returns the prefix from the flag or the first operand, or "" for all keys.
func (f *prefixFlag) decode(args []string, encoded encodedFlag) (string, error) {
	if args = f.orOperands(args); len(args) == 0 {
		return "", nil
	}
	return encoded.decode(args[0])
}

// warnRepeatedPrefix says that only the last --prefix counts. Otherwise a backup would lack keys without a word.
func (p *program) warnRepeatedPrefix(cmd *cobra.Command) {
	flag := cmd.Flags().Lookup("prefix")
	if flag == nil {
		return
	}
	if f, ok := flag.Value.(*prefixFlag); ok && slices.ContainsFunc(f.given, func(text string) bool { return text != f.String() }) {
		p.warnf("only the last --prefix counts, which is %q: run the command once for each prefix", truncate(f.String()))
	}
}
