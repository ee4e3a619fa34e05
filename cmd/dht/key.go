package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/shell"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

// keyFlags are the flags of the commands that get, put or delete keys.
type keyFlags struct {
	flagGroup
	node    remote
	encoded encodedFlag
	// Conditions of a write.
	absent, present bool
	version         uint64
}

func newKeyFlags(writes bool) *keyFlags {
	f := &keyFlags{flagGroup: newGroup("Flags")}
	f.encoded.addTo(f.flagGroup, "KEY")
	if writes {
		f.BoolVar(&f.absent, "if-absent", false, "only if the key has no value")
		f.BoolVar(&f.present, "if-present", false, "only if the key has a value")
		f.Uint64Var(&f.version, "if-version", 0,
			"`VERSION` compare-and-swap: only if the value has this version; see --print-version")
	}
	return f
}

// addTo gives cmd the flags, when all of them are defined.
func (f *keyFlags) addTo(cmd *cobra.Command, p *program) {
	addGroups(cmd, f.flagGroup, f.node.group(answerTimeout))
	p.complete(cmd, &f.node)
	if f.Lookup("if-absent") != nil {
		cmd.MarkFlagsMutuallyExclusive("if-absent", "if-present", "if-version")
	}
}

// ask completes a command that asks a node about one key. body is what the command does, with the operands
// behind the key.
func (f *keyFlags) ask(
	p *program, cmd *cobra.Command, body func(ctx context.Context, c *client.Client, key string, rest []string) error,
) *cobra.Command {
	return p.ask(cmd, answerTimeout, func(ctx context.Context, c *client.Client, args []string) error {
		key, err := f.key(args[0])
		if err != nil {
			return err
		}
		return body(ctx, c, key, args[1:])
	}, f.flagGroup)
}

// key returns the key that arg names. It checks the conditions, too.
func (f *keyFlags) key(arg string) (string, error) {
	if version := f.Lookup("if-version"); version != nil && version.Changed && f.version == 0 {
		return "", fmt.Errorf("%w: --if-version 0: no value has this version; for a key without a value, use --if-absent", errUsage)
	}
	key, err := f.encoded.decode(arg)
	if err == nil && key == "" {
		err = fmt.Errorf("%w: the key is empty", errUsage)
	}
	return key, err
}

// keys returns the keys that args name.
func (f *keyFlags) keys(args []string) ([]string, error) {
	var keys []string
	for _, arg := range args {
		key, err := f.key(arg)
		if err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	return keys, nil
}

func (f *keyFlags) condition() client.Condition {
	return client.Condition{IfAbsent: f.absent, IfPresent: f.present, IfVersion: client.Version(f.version)}
}

// missing reports that key has no value, with the exit status for it.
func (p *program) missing(key string) error {
	fmt.Fprintf(p.stderr, "dht: the key %q has no value\n", shortened(key))
	p.explainStar(key, "get -r")
	return exitStatus(exitMissing)
}

// commandsForAll are what to type where a command with an empty prefix is another one.
var commandsForAll = map[string]string{
	"del -r": "del --all", "get -r": "get -r ''", "watch --prefix": "watch",
	"backup FILE --prefix": "backup FILE", "restore FILE --prefix": "restore FILE",
}

// explainStar says what to type if a star was meant as a pattern, as in Redis. Keys may have a star, so call
// it only if there is no such key. command takes a prefix.
func (p *program) explainStar(typed, command string) {
	prefix, _, hasStar := strings.Cut(typed, "*")
	if !hasStar {
		return
	}
	switch {
	case prefix == "":
		command = cmp.Or(commandsForAll[command], command)
	case strings.HasSuffix(command, "--prefix"): // the value of a flag
		command += " " + shell.Quote(prefix)
	default:
		command += " " + shell.Operand(prefix)
	}
	fmt.Fprintf(&screen{to: p.stderr}, "dht: a star is an ordinary character here. Type: dht %s\n", command)
}

// get is a run of dht get.
type get struct {
	*program
	flags     *keyFlags
	file      string
	version   bool
	recursive bool
	wait      time.Duration
	as        *outputForm
}

func getCommand(p *program) *cobra.Command {
	g := get{program: p, flags: newKeyFlags(false)}
	g.flags.StringVarP(&g.file, "file", "f", "", "`FILE` write the value to this file instead of standard output")
	g.flags.BoolVar(&g.version, "print-version", false, "print the value's version on standard error, for --if-version")
	g.flags.DurationVar(&g.wait, "wait", 0, "`TIME` how long to wait for a value if there is none")
	g.flags.BoolVarP(&g.recursive, "recursive", "r", false, "print all keys with the prefix KEY, and their values")
	g.as = g.flags.output()
	cmd := &cobra.Command{
		Use:     "get KEY...",
		Aliases: []string{"cat"},
		Short:   "Print the value of a key, or all values with a prefix",
		Long: `Print the value of a key, byte for byte. The values of several keys follow each other.

With --recursive, each line has a key, a tab and its value. Control characters and '%' are percent-encoded there.`,
		Example: `dht get users/7
dht get -r users/
dht get job/1/result --wait 5m`,
		Args: operands(1, -1),
	}
	g.flags.addTo(cmd, p)
	for _, other := range []string{"file", "print-version", "wait"} {
		cmd.MarkFlagsMutuallyExclusive("recursive", other)
	}
	cmd.RunE = p.do(func(cmd *cobra.Command, args []string) error {
		if g.recursive && !cmd.Flags().Changed("timeout") {
			g.flags.node.timeout = 0 // a listing may be long
		}
		return g.run(cmd.Context(), args)
	})
	return cmd
}

func (g *get) run(ctx context.Context, args []string) error {
	if g.recursive {
		return g.flags.node.with(ctx, func(ctx context.Context, c *client.Client) error {
			for _, arg := range args {
				if err := g.list(ctx, c, "get -r", []string{arg}, g.flags.encoded, *g.as); err != nil {
					return err
				}
			}
			return nil
		})
	}
	keys, err := g.flags.keys(args)
	switch {
	case err != nil:
		return err
	case len(keys) > 1 && g.file != "":
		return fmt.Errorf("%w: --file takes the value of one key", errUsage)
	}
	if g.flags.node.timeout > 0 {
		g.flags.node.timeout += time.Duration(len(keys)) * max(g.wait, 0)
	}
	return g.flags.node.with(ctx, func(ctx context.Context, c *client.Client) (missing error) {
		for _, key := range keys {
			value, err := g.read(ctx, c, key)
			switch {
			case err != nil:
				return err
			case !value.Found:
				missing = g.missing(key)
				continue
			case g.version:
				fmt.Fprintln(g.stderr, value.Version)
			}
			if err := g.print(key, &value); err != nil {
				return err
			}
		}
		return missing
	})
}

// print prints a value, or writes it into a file.
func (g *get) print(key string, value *client.Value) (err error) {
	text := value.Bytes
	if *g.as == outputJSON {
		text = jsonLine(&record.Record{
			Key: key, Value: value.Bytes, Version: uint64(value.Version), Type: value.MediaType, TTL: value.TTL,
		})
	}
	if g.file != "" && g.file != "-" {
		return os.WriteFile(g.file, text, 0o666)
	}
	_, err = g.stdout.Write(text)
	if terminal, ok := g.stdout.(*screen); ok && terminal.last != '\n' { // else the prompt would stand behind the value
		_, ended := terminal.Write([]byte("\n"))
		err = errors.Join(err, ended)
	}
	return err
}

// read reads a key. If it has no value, read waits for one.
func (g *get) read(ctx context.Context, c *client.Client, key string) (client.Value, error) {
	value, err := c.Get(ctx, key)
	if g.wait <= 0 || err == nil && value.Found {
		return value, err
	}
	g.sayOnTerminal("waiting for a value, for up to %v", g.wait)
	waiting, cancel := context.WithTimeout(ctx, g.wait)
	defer cancel()
	if value, err := c.Wait(waiting, key, 0); err == nil || waiting.Err() == nil {
		return value, err
	}
	return c.Get(ctx, key)
}

func whereCommand(p *program) *cobra.Command {
	f := newKeyFlags(false)
	as := f.output()
	return f.ask(p, &cobra.Command{
		Use:   "where KEY",
		Short: "Show a key's partition and replicas",
		Args:  operands(1, 1),
	}, func(ctx context.Context, c *client.Client, key string, _ []string) error {
		place, err := c.Place(ctx, key)
		if err != nil {
			return err
		}
		backups, zone := "", place.Primary.Zone
		for _, peer := range place.InSync {
			if peer.ID != place.Primary.ID {
				backups += " " + peer.Name
				if peer.Zone != "" {
					backups += " (" + peer.Zone + ")"
				}
			}
		}
		if zone != "" {
			zone += ", "
		}
		down := ""
		if place.Primary.Away() {
			down = "; " + place.Primary.Name + " is down"
		}
		return p.print(*as, place, "partition %d: primary %s (%s%s), followers%s%s\n", place.Partition,
			place.Primary.Name, zone, place.Primary.Address, cmp.Or(backups, " none"), down)
	})
}
