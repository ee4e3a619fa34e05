package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/tests/harness"
)

// releasedFile is a file with a line for each command and flag that a release had:
//
//	dht serve --port -p int DHT_PORT
//
// Before a release, go test ./cmd/dht -run WhatWasReleased -release adds what is new. Lines are never
// removed.
const releasedFile = "testdata/released.txt"

var release = flag.Bool("release", false, "add the commands and flags of today to those that were released")

// sampleValues has a value for each type of flag. All releases accepted it.
var sampleValues = map[string]string{
	"bool": "true", "duration": "30s", "float64": "0.5", "form": "json", "int": "200", "int64": "-5", "key": "order-4711",
	"limit": "10", "size": "1MiB", "string": "text", "stringSlice": "a:1,b:2", "time": "7d", "uint64": "1798104018612117",
}

// surfaceLines returns the lines of releasedFile for cmd and its subcommands.
func surfaceLines(cmd *cobra.Command, name string) []string {
	var lines []string
	for _, alias := range append([]string{cmd.Name()}, cmd.Aliases...) {
		path := strings.TrimSpace(name + " " + alias)
		lines = append(lines, path)
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			line := path + " --" + f.Name
			if f.Shorthand != "" {
				line += " -" + f.Shorthand
			}
			line += " " + f.Value.Type()
			if _, ok := f.Annotations[cli.EnvAnnotation]; ok {
				line += " " + cli.EnvName(f.Name)
			}
			lines = append(lines, line)
		})
		for _, sub := range cmd.Commands() {
			lines = append(lines, surfaceLines(sub, path)...)
		}
	}
	return lines
}

// Scripts, systemd units and environment files may be older than the program. So each release accepts the
// commands and flags of all earlier releases.
func TestWhatWasReleasedIsStillAccepted(t *testing.T) {
	text, err := os.ReadFile(releasedFile)
	if err != nil {
		t.Fatal(err)
	}
	released := strings.Split(strings.TrimSpace(string(text)), "\n")
	if *release {
		released = append(released, surfaceLines((&cli.Program{Commands: dht}).Root(), "")...)
		slices.Sort(released)
		released = slices.Compact(released)
		if err := os.WriteFile(releasedFile, []byte(strings.Join(released, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	root := (&cli.Program{Commands: dht}).Root()
	for _, line := range released {
		if err := checkAccepted(root, line); err != nil {
			t.Errorf("%s: %v", line, err)
		}
	}
}

// These command lines are from the docs of earlier releases, with the addresses and directories of this test.
func TestExamplesOfEarlierReleasesStillWork(t *testing.T) {
	first := dht.StartNode(t, nil, "--name", "peer1", "--data-dir", t.TempDir())
	var others []*clitest.Node
	for _, line := range []string{
		"--name peer2 --data-dir DIR --join HOST:PORT",
		"--name peer3 --host localhost --data-dir DIR --join HOST:PORT," + harness.DeadAddress(t) + "," + harness.DeadAddress(t),
		"-n peer4 -k localhost --join peer1:HOST:PORT --secret-file FILE --plain",
		"--name peer5 --replicas 3 --partitions 1024 --replace-after 5m --disk-reserve 256MiB --insecure",
	} {
		secret := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(secret, []byte("0123456789abcdef0123456789abcdef\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		line = strings.NewReplacer("HOST:PORT", first.Address, "DIR", t.TempDir(), "FILE", secret).Replace(line)
		others = append(others, dht.StartNode(t, nil, strings.Fields(line)...))
	}
	for _, n := range others {
		clitest.AwaitReady(t, n)
	}
	first.Run(t, "", "peers").Expect(t, "peers", cli.ExitOK, "peer1\npeer2\npeer3\npeer4\n")

	const place = `^partition 3 \(ring version \d+\)\nprimary peer\d \(localhost:\d+\)\nin sync peer\d .*\ntarget peer\d .*\n$`
	const ring = `^cluster [0-9a-f]{16}, ring version \d+, 4 partitions in 3 copies, \d+ of them on the move\n` +
		`PEER +ADDRESS +STATE +PRIMARY +COPIES +TARGET +ID\npeer1 +localhost:\d+ +active +\d+ +\d+ +\d+ +[0-9a-f]{16}\n`
	for line, want := range map[string]string{
		"ring":                       ring,
		"ring --key greeting":        place,
		"ring --json":                `"table": \[\n`,
		"ring --key greeting --json": `"partition": 3,\n`,
		"status --json":              `^\{"cluster":.*\}\n$`,
	} {
		got := first.Run(t, "", strings.Fields(line)...)
		if got.Status != cli.ExitOK || !regexp.MustCompile(want).MatchString(got.Stdout) {
			t.Errorf("dht %s: got exit status %d and %q, want %s", line, got.Status, got.Stdout+got.Stderr, want)
		}
	}
}

// checkAccepted returns an error if the program does not accept a line of releasedFile today.
func checkAccepted(root *cobra.Command, line string) error {
	path, rest, hasFlag := strings.Cut(line, " --")
	cmd, args, err := root.Find(strings.Fields(path)[1:])
	if err != nil || len(args) > 0 {
		return fmt.Errorf("there is no such command: %v", err)
	}
	if !hasFlag {
		return nil
	}

	words := strings.Fields(rest)
	f := cmd.Flags().Lookup(words[0])
	if f == nil {
		return fmt.Errorf("there is no such flag: give it a row in deprecatedFlags")
	}

	for _, word := range words[1:] {
		_, inEnv := f.Annotations[cli.EnvAnnotation]
		switch {
		case strings.HasPrefix(word, "-"):
			if word != "-"+f.Shorthand {
				return fmt.Errorf("its short form is %q now", f.Shorthand)
			}
		case strings.HasPrefix(word, "DHT_"):
			if !inEnv || word != cli.EnvName(f.Name) {
				return fmt.Errorf("%s is not read", word)
			}
		case (word == "bool") != (f.NoOptDefVal != ""):
			return fmt.Errorf("it was a %s, and is a %s", word, f.Value.Type())
		default:
			if err := f.Value.Set(sampleValues[word]); err != nil {
				return fmt.Errorf("it takes no %s any more: %w", word, err)
			}
		}
	}
	return nil
}
