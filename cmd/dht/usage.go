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
func operands(least, most int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		names := slices.DeleteFunc(strings.Fields(cmd.Use)[1:], func(word string) bool { return word == "--" })
		switch {
		case len(args) < least:
			return fmt.Errorf("%s is missing", strings.TrimSuffix(names[len(args)], "..."))
		case most == 0 && len(args) > 0:
			return fmt.Errorf("unexpected argument %q: %s takes only flags", shortened(args[0]), cmd.CommandPath())
		case most > 0 && len(args) > most && redisOptions[strings.ToUpper(args[most])] != "":
			return fmt.Errorf("%q is from Redis. Here it is: %s %s %s", args[most], cmd.CommandPath(), strings.Join(names, " "),
				redisOptions[strings.ToUpper(args[most])])
		case most > 0 && len(args) > most && names[0] == "FILE" && cmd.Flags().Lookup("prefix") != nil:
			return fmt.Errorf("unexpected argument %q: a prefix is a flag here: %s FILE --prefix %s",
				shortened(args[most]), cmd.CommandPath(), shell.Quote(shortened(args[most])))
		case most > 0 && len(args) > most && slices.Contains(withoutSpaces, strings.Trim(names[0], "[]")):
			return fmt.Errorf("unexpected argument %q: %s takes only %s", shortened(args[most]), cmd.CommandPath(), strings.Join(names, " "))
		case most > 0 && len(args) > most:
			return fmt.Errorf("unexpected argument %q: put quotes around text with spaces", shortened(args[most]))
		}
		return nil
	}
}

// withoutSpaces are the first operands of commands for which quotes never help.
var withoutSpaces = []string{"NAME", "SETTING"}

// addressFlags are the flags for the address in the clients of other stores.
var addressFlags = []string{"host", "port", "p", "endpoints", "http-addr"}

// describeFlagError says what is wrong with a flag, without the names of Go's functions.
func describeFlagError(cmd *cobra.Command, err error) error {
	var unknown *pflag.NotExistError
	var empty *pflag.ValueRequiredError
	var invalid *pflag.InvalidValueError
	switch {
	case errors.As(err, &unknown) && cmd.Flags().Lookup("addr") != nil && slices.Contains(addressFlags, unknown.GetSpecifiedName()):
		return fmt.Errorf("%wthe address of a node is one flag here: --addr HOST:PORT", errFlag)
	case errors.As(err, &unknown) && cmd.Flags().Lookup("recursive") != nil && unknown.GetSpecifiedName() == "prefix":
		return fmt.Errorf("%w--prefix is -r here: %s -r PREFIX", errFlag, cmd.CommandPath())
	case errors.As(err, &unknown) && strings.HasSuffix(cmd.Use, " [PREFIX]") && unknown.GetSpecifiedName() == "prefix":
		return fmt.Errorf("%wthe prefix needs no flag here: %s PREFIX", errFlag, cmd.CommandPath())
	case errors.As(err, &unknown) && cmd.Flags().Lookup("output") != nil && unknown.GetSpecifiedName() == "json":
		return fmt.Errorf("%w--json is -o json here", errFlag)
	case errors.As(err, &unknown) && len(unknown.GetSpecifiedShortnames()) == 0:
		if name := nearest(unknown.GetSpecifiedName(), flagNames(cmd)); name != "" {
			return fmt.Errorf("%wthere is no flag --%s: do you mean --%s?", errFlag, unknown.GetSpecifiedName(), name)
		}
		return fmt.Errorf("there is no flag --%s", shortened(unknown.GetSpecifiedName()))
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
		return fmt.Errorf("%q: %.200s", shortened(e.GetValue()), e.Unwrap())
	}
	return fmt.Errorf("%q: give %s", shortened(e.GetValue()), wanted)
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

// describeUsage returns err, which cobra has found in a command line, in plain words.
func describeUsage(root *cobra.Command, args []string, err error) error {
	if names := exclusiveFlags.FindStringSubmatch(err.Error()); names != nil {
		return fmt.Errorf("%wgive only one of --%s", errFlag, strings.ReplaceAll(names[1], " ", " and --"))
	}
	if _, _, unknown := root.Find(args); unknown != nil {
		isName := func(arg string) bool { return !strings.HasPrefix(arg, "-") }
		return unknownCommand(root, args[slices.IndexFunc(args, isName)])
	}
	return err
}
