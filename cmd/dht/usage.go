package main

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pipelinedht/cmd/internal/shell"
)

// errUsage marks errors about the command line that show only when the command runs.
var errUsage = errors.New("wrong usage")

// errFlag marks errors that are surely about a flag, and not about a key that begins with '-'. It has no
// text.
var errFlag = errors.New("")

// operands checks how many operands a command gets. most is -1 if there is no limit. The errors use the names
// that the command's Use has for them.
func operands(minArgs, maxArgs int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		names := slices.DeleteFunc(strings.Fields(cmd.Use)[1:], func(word string) bool { return word == "--" })
		switch {
		case len(args) < minArgs:
			return fmt.Errorf("%s is missing", strings.TrimSuffix(names[len(args)], "..."))
		case maxArgs == 0 && len(args) > 0:
			return fmt.Errorf("unexpected argument %q: %s takes only flags", truncate(args[0]), cmd.CommandPath())
		case maxArgs > 0 && len(args) > maxArgs && redisOptions[strings.ToUpper(args[maxArgs])] != "":
			return fmt.Errorf("%q is from Redis. Here it is: %s %s %s", args[maxArgs], cmd.CommandPath(), strings.Join(names, " "),
				redisOptions[strings.ToUpper(args[maxArgs])])
		case maxArgs > 0 && len(args) > maxArgs && names[0] == "FILE" && cmd.Flags().Lookup("prefix") != nil:
			return fmt.Errorf("unexpected argument %q: a prefix is a flag here: %s FILE --prefix %s",
				truncate(args[maxArgs]), cmd.CommandPath(), shell.Quote(truncate(args[maxArgs])))
		case maxArgs > 0 && len(args) > maxArgs && slices.Contains(singleWordOperands, strings.Trim(names[0], "[]")):
			return fmt.Errorf("unexpected argument %q: %s takes only %s", truncate(args[maxArgs]), cmd.CommandPath(), strings.Join(names, " "))
		case maxArgs > 0 && len(args) > maxArgs:
			return fmt.Errorf("unexpected argument %q: put quotes around text with spaces", truncate(args[maxArgs]))
		}
		return nil
	}
}

// singleWordOperands are the first operands of commands for which quotes never help.
var singleWordOperands = []string{"NAME", "SETTING"}

// foreignAddressFlags are the flags for the address in the clients of other stores.
var foreignAddressFlags = []string{"host", "port", "p", "endpoints", "http-addr"}

// describeFlagError says what is wrong with a flag, without the names of Go's functions.
func describeFlagError(cmd *cobra.Command, err error) error {
	var unknown *pflag.NotExistError
	var empty *pflag.ValueRequiredError
	var invalid *pflag.InvalidValueError
	switch {
	case errors.As(err, &unknown) && cmd.Flags().Lookup("addr") != nil && slices.Contains(foreignAddressFlags, unknown.GetSpecifiedName()):
		return fmt.Errorf("%wthe address of a node is one flag here: --addr HOST:PORT", errFlag)
	case errors.As(err, &unknown) && cmd.Flags().Lookup("recursive") != nil && unknown.GetSpecifiedName() == "prefix":
		return fmt.Errorf("%w--prefix is -r here: %s -r PREFIX", errFlag, cmd.CommandPath())
	case errors.As(err, &unknown) && strings.HasSuffix(cmd.Use, " [PREFIX]") && unknown.GetSpecifiedName() == "prefix":
		return fmt.Errorf("%wthe prefix needs no flag here: %s PREFIX", errFlag, cmd.CommandPath())
	case errors.As(err, &unknown) && cmd.Flags().Lookup("output") != nil && unknown.GetSpecifiedName() == "json":
		return fmt.Errorf("%w--json is -o json here", errFlag)
	case errors.As(err, &unknown) && len(unknown.GetSpecifiedShortnames()) == 0:
		if name := closestName(unknown.GetSpecifiedName(), flagNames(cmd)); name != "" {
			return fmt.Errorf("%wthere is no flag --%s: do you mean --%s?", errFlag, unknown.GetSpecifiedName(), name)
		}
		return fmt.Errorf("there is no flag --%s", truncate(unknown.GetSpecifiedName()))
	case errors.As(err, &unknown):
		return fmt.Errorf("there is no flag -%s", unknown.GetSpecifiedName())
	case errors.As(err, &empty):
		value, _ := pflag.UnquoteUsage(empty.GetFlag())
		return fmt.Errorf("--%s needs a value: --%[1]s %s", empty.GetFlag().Name, value)
	case errors.As(err, &invalid):
		return fmt.Errorf("%w--%s %w", errFlag, invalid.GetFlag().Name, invalidValue(invalid))
	}
	return err
}

// invalidValue says what a flag takes instead of its value.
func invalidValue(e *pflag.InvalidValueError) error {
	wanted := map[string]string{
		"int": "a whole number", "int64": "a whole number", "uint64": "a whole number", "float64": "a number", "bool": "true or false", "duration": "a duration, such as 30s or 5m",
	}[e.GetFlag().Value.Type()]
	if wanted == "" { // our own types say it themselves
		return fmt.Errorf("%q: %.200s", truncate(e.GetValue()), e.Unwrap())
	}
	return fmt.Errorf("%q: give %s", truncate(e.GetValue()), wanted)
}

func flagNames(cmd *cobra.Command) (names []string) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	})
	return names
}

// exclusiveFlags is what cobra says of flags that exclude each other, with all that were given at the end.
var exclusiveFlags = regexp.MustCompile(`none of the others can be; \[(.*)\] were all set`)

// describeUsageError returns err, which cobra has found in a command line, in plain words.
func describeUsageError(root *cobra.Command, args []string, err error) error {
	if names := exclusiveFlags.FindStringSubmatch(err.Error()); names != nil {
		return fmt.Errorf("%wgive only one of --%s", errFlag, strings.ReplaceAll(names[1], " ", " and --"))
	}
	if _, _, unknown := root.Find(args); unknown != nil {
		isName := func(arg string) bool { return !strings.HasPrefix(arg, "-") }
		return unknownCommand(root, args[slices.IndexFunc(args, isName)])
	}
	return err
}
