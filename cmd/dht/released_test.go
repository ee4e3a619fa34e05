package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/tests/harness"
)

// releasedFile has a line for each command and flag of the last release, with a flag's type, short form and variable:
//
//	dht serve --port int -p DHT_PORT
const releasedFile = "testdata/released.txt"

var release = flag.Bool("release", false, "record today's commands and flags as the released ones")

// sampleValues has a value for each type of flag. A flag may change its type, as long as it still accepts that value.
var sampleValues = map[string]string{
	"bool": "true", "duration": "30s", "float64": "0.5", "form": "json", "int": "200", "int64": "-5", "key": "order-4711",
	"limit": "10", "size": "1MiB", "string": "text", "stringArray": "text", "stringSlice": "a:1,b:2", "time": "7d",
	"uint64": "1798104018612117",
}

// describeCommand returns the lines of releasedFile for cmd and its subcommands.
func describeCommand(cmd *cobra.Command, parent string) (lines []string) {
	for _, name := range append([]string{cmd.Name()}, cmd.Aliases...) {
		path := strings.TrimSpace(parent + " " + name)
		lines = append(lines, path)
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			lines = append(lines, strings.Join(append([]string{path, "--" + f.Name, f.Value.Type()}, otherNames(f)...), " "))
		})
		for _, sub := range cmd.Commands() {
			lines = append(lines, describeCommand(sub, path)...)
		}
	}
	return lines
}

func otherNames(f *pflag.Flag) (names []string) {
	if f.Shorthand != "" {
		names = append(names, "-"+f.Shorthand)
	}
	if _, isBound := f.Annotations[cli.EnvAnnotation]; isBound {
		names = append(names, cli.EnvName(f.Name))
	}
	return names
}

// Scripts, systemd units and environment files outlive an upgrade.
func TestCommandsAndFlagsOfLastReleaseAreAccepted(t *testing.T) {
	root := (&cli.Program{Commands: dht}).Root()
	if *release {
		lines := slices.Sorted(slices.Values(describeCommand(root, "")))
		harness.Must(t, os.WriteFile(releasedFile, []byte(strings.Join(lines, "\n")+"\n"), 0o644))
	}

	text, err := os.ReadFile(releasedFile)
	harness.Must(t, err)
	for line := range strings.Lines(string(text)) {
		if err := checkAccepted(root, line); err != nil {
			t.Errorf("%s: %v", strings.TrimSpace(line), err)
		}
	}
}

// checkAccepted returns an error unless today's program accepts a line of releasedFile.
func checkAccepted(root *cobra.Command, line string) error {
	path, rest, hasFlag := strings.Cut(line, " --")
	cmd, unknown, err := root.Find(strings.Fields(path)[1:])
	if err != nil || len(unknown) > 0 {
		return errors.New("the command is gone")
	}
	if !hasFlag {
		return nil
	}

	words := strings.Fields(rest)
	f, oldType := cmd.Flags().Lookup(words[0]), words[1]
	if f == nil {
		return errors.New("the flag is gone")
	}
	for _, name := range words[2:] {
		if !slices.Contains(otherNames(f), name) {
			return fmt.Errorf("%s no longer sets the flag", name)
		}
	}

	sample, ok := sampleValues[oldType]
	if !ok {
		return fmt.Errorf("sampleValues lacks the type %s", oldType)
	}
	if (oldType == "bool") != (f.NoOptDefVal != "") {
		return fmt.Errorf("the flag's type is now %s", f.Value.Type())
	}
	return f.Value.Set(sample)
}
