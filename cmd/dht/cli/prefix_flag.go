package cli

import "github.com/spf13/cobra"

// PrefixFlag implements --prefix for all commands that operate on many keys. Some commands also accept the prefix as an
// operand, or as KEY with --recursive.
type PrefixFlag struct {
	text  string
	isSet bool
}

// PrefixFlag adds --prefix to the group. usage must contain `PREFIX` in backquotes.
func (g FlagGroup) PrefixFlag(usage string) *PrefixFlag {
	f := new(PrefixFlag)
	g.Var(f, "prefix", usage)
	return f
}

// PrefixOperandUsage is the usage of --prefix in a command whose operand is the prefix.
const PrefixOperandUsage = "`PREFIX` same as the PREFIX argument"

// String implements pflag.Value.
func (f *PrefixFlag) String() string { return f.text }

// Set implements pflag.Value.
func (f *PrefixFlag) Set(text string) error {
	f.text, f.isSet = text, true
	return nil
}

// Type implements pflag.Value.
func (f *PrefixFlag) Type() string { return "string" }

func (f *PrefixFlag) IsSet() bool { return f.isSet }

// InsteadOf returns an operand validator for a command in which --prefix replaces the operand called name. With
// --prefix the validator rejects all operands. Otherwise it calls check.
func (f *PrefixFlag) InsteadOf(name string, check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case !f.IsSet():
			return check(cmd, args)
		case len(args) > 0:
			return FlagErrorf("give either %s or --prefix PREFIX", name)
		}
		return nil
	}
}

// OrOperands returns the prefix as the only operand if the flag was given, and otherwise args.
func (f *PrefixFlag) OrOperands(args []string) []string {
	if f.IsSet() {
		return []string{f.String()}
	}
	return args
}

// Decode returns the prefix from the flag or the first operand, or "" for all keys.
func (f *PrefixFlag) Decode(args []string, encoded EncodedFlag) (string, error) {
	args = f.OrOperands(args)
	if len(args) == 0 {
		return "", nil
	}
	return encoded.Decode(args[0])
}
