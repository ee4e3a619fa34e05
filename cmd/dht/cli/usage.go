package cli

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pipelinedht/cmd/internal/shell"
	"pipelinedht/httpapi"
)

// ErrUsage marks usage errors that are detected after parsing, in the body of a command.
var ErrUsage = errors.New("wrong usage")

// flagError marks an error that concerns a flag, and cannot have been caused by a key that starts with '-'. It
// suppresses the hint to put such keys after "--".
type flagError struct{ error }

func (e flagError) Unwrap() error { return e.error }

// FlagErrorf is like fmt.Errorf, but marks the error as concerning a flag, which suppresses the hint about "--".
func FlagErrorf(format string, args ...any) error {
	return flagError{fmt.Errorf(format, args...)}
}

// Operands returns a validator for the number of operands. A maxArgs of -1 means no limit. Error messages take the
// operand names from cmd.Use.
func Operands(minArgs, maxArgs int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		names := slices.DeleteFunc(strings.Fields(cmd.Use)[1:], func(word string) bool { return word == "--" })
		switch {
		case len(args) < minArgs:
			return fmt.Errorf("%s is missing", strings.TrimSuffix(names[len(args)], "..."))
		case maxArgs < 0, len(args) <= maxArgs:
			return nil
		case maxArgs == 0 && cmd.Flags().Changed("secret"): // as after --secret $(cat FILE), if the file has two lines
			return errors.New("unexpected argument, which may be a part of the secret: put quotes around the value of --secret")
		case maxArgs == 0:
			return fmt.Errorf("unexpected argument %q: %s takes only flags", Truncate(args[0]), cmd.CommandPath())
		case isRedisOption(args[maxArgs]):
			return describeRedisOptions(cmd, args[maxArgs:])
		case strings.HasSuffix(names[0], "FILE") && cmd.Flags().Lookup("prefix") != nil:
			return fmt.Errorf("unexpected argument %q: a prefix is a flag here: %s FILE --prefix %s",
				Truncate(args[maxArgs]), cmd.CommandPath(), shell.Quote(Truncate(args[maxArgs])))
		case slices.Contains(singleWordOperands, strings.Trim(names[0], "[]")):
			return fmt.Errorf("unexpected argument %q: %s takes only %s", Truncate(args[maxArgs]), cmd.CommandPath(), strings.Join(names, " "))
		}
		return fmt.Errorf("unexpected argument %q: put quotes around text with spaces", Truncate(args[maxArgs]))
	}
}

// singleWordOperands are first operands that never contain spaces, so quoting is not suggested for them.
var singleWordOperands = []string{"NAME", "SETTING"}

// DescribeFlagError rewrites an error of pflag for users, with a hint where there is one.
func DescribeFlagError(cmd *cobra.Command, err error) error {
	var unknown *pflag.NotExistError
	var empty *pflag.ValueRequiredError
	var invalid *pflag.InvalidValueError

	// meant reports whether the unknown flag is listed in others, and the command has the equivalent flag.
	meant := func(flag string, others ...string) bool {
		return errors.As(err, &unknown) && cmd.Flags().Lookup(flag) != nil && slices.Contains(others, unknown.GetSpecifiedName())
	}

	switch {
	case meant("addr", foreignAddressFlags...):
		return FlagErrorf("give the node's address in a single flag: --addr HOST:PORT")
	case meant("addr", foreignTokenFlags...):
		return FlagErrorf("put your token into the variable DHT_TOKEN: other users of a machine can see a command line")
	case meant("prefix", foreignPrefixFlags...),
		errors.As(err, &empty) && empty.GetFlag().Name == "prefix": // etcdctl's --prefix takes no value
		return FlagErrorf("name a prefix like this: %s --prefix PREFIX", cmd.CommandPath())
	case meant("key-prefix", "prefix"):
		return FlagErrorf("this command has no --prefix, because it does not select keys. To put text in front of each key: --key-prefix PREFIX")
	case meant("output", "json"):
		return FlagErrorf("use -o json instead of --json")
	case errors.As(err, &unknown) && len(unknown.GetSpecifiedShortnames()) == 0:
		if name := closestName(unknown.GetSpecifiedName(), flagNames(cmd)); name != "" {
			return FlagErrorf("there is no flag --%s: do you mean --%s?", unknown.GetSpecifiedName(), name)
		}
		return fmt.Errorf("there is no flag --%s", Truncate(unknown.GetSpecifiedName()))
	case errors.As(err, &unknown):
		return fmt.Errorf("there is no flag -%s", unknown.GetSpecifiedName())
	case errors.As(err, &empty):
		value, _ := pflag.UnquoteUsage(empty.GetFlag())
		return fmt.Errorf("--%s needs a value: --%[1]s %s", empty.GetFlag().Name, value)
	case errors.As(err, &invalid):
		return FlagErrorf("--%s %w", invalid.GetFlag().Name, invalidValue(invalid))
	}
	return err
}

// invalidValue returns an error that says what the flag expects.
func invalidValue(e *pflag.InvalidValueError) error {
	wanted := map[string]string{
		"int": "a whole number", "int64": "a whole number", "uint64": "a whole number", "float64": "a number", "bool": "true or false", "duration": "a duration, such as 30s or 5m",
	}[e.GetFlag().Value.Type()]
	if wanted == "" || errors.Is(e, httpapi.ErrUnixTime) { // our own flag types return readable errors
		return fmt.Errorf("%q: %.200s", Truncate(e.GetValue()), e.Unwrap())
	}
	return fmt.Errorf("%q: give %s", Truncate(e.GetValue()), wanted)
}

func flagNames(cmd *cobra.Command) (names []string) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	})
	return names
}

// exclusiveFlags matches cobra's error for mutually exclusive flags, and captures those that were given.
var exclusiveFlags = regexp.MustCompile(`none of the others can be; \[(.*)\] were all set`)

// describeUsageError rewrites cobra's errors for mutually exclusive flags and unknown commands.
func describeUsageError(root *cobra.Command, args []string, err error) error {
	if names := exclusiveFlags.FindStringSubmatch(err.Error()); names != nil {
		return FlagErrorf("give only one of --%s", strings.ReplaceAll(names[1], " ", " and --"))
	}
	if _, _, unknown := root.Find(args); unknown != nil {
		return UnknownCommand(root, commandName(args))
	}
	return err
}

// commandName returns the argument that cobra treats as the command name. It skips flags and their values, so that an
// error message never quotes a value that may be a token.
func commandName(args []string) string {
	for i := 0; i < len(args); i++ {
		switch arg := args[i]; {
		case arg != "" && arg[0] != '-':
			return arg
		case !strings.Contains(arg, "=") && (strings.HasPrefix(arg, "--") || len(arg) == 2):
			i++
		}
	}
	return ""
}
