package keys

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/term"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

// get holds the flags of one dht get invocation.
type get struct {
	*cli.Program
	flags        *keyFlags
	file         string
	printVersion bool
	prefix       *cli.PrefixFlag
	recursive    bool
	limit        *limitFlag
	keyRange     cli.Range
	separator    separatorFlag
	wait         time.Duration
	format       *cli.OutputFormat
}

func Get(p *cli.Program) *cobra.Command {
	g := get{Program: p, flags: newKeyFlags(false)}
	g.flags.StringVarP(&g.file, "file", "f", "", "`FILE` write the value to this file instead of standard output")
	g.flags.BoolVar(&g.printVersion, "print-version", false, "print the version on standard error, for --if-version; a missing key has the version absent")
	g.flags.TimeVar(&g.wait, "wait", "", 0, "`TIME` if the key is missing, wait this long for a value")
	g.flags.Var(&g.separator, "separator", "`TEXT` print this between the values; \\n, \\t and \\0 are a newline, a tab and NUL")
	g.prefix = g.flags.PrefixFlag("print all keys that start with `PREFIX`, and their values")
	g.flags.BoolVarP(&g.recursive, "recursive", "r", false, "treat each KEY as a prefix")
	g.limit = addLimitFlag(g.flags.FlagGroup, "`N` print only the first N keys of a prefix")
	g.keyRange.AddTo(g.flags.FlagGroup)
	g.format = g.flags.OutputFlag()

	cmd := &cobra.Command{
		Use:     "get KEY...",
		Aliases: []string{"cat"},
		Short:   "Print the value of a key, or all values with a prefix",
		Long: `Print the value of a key, byte for byte. The values of several keys are concatenated, unless you give --separator. With a
separator, a missing key prints an empty value. A newline or NUL separator is also printed after the last value.

With --prefix, each line has a key, a tab and the value, with control characters and '%' percent-encoded.`,
		Example: `dht get users/7
dht get users/7 users/8 --separator '\n'
dht get --prefix users/
dht get job/1/result --wait 5m`,
		Args: g.prefix.InsteadOf("KEY", cli.Operands(1, -1)),
	}

	g.flags.addTo(cmd, p)
	for _, other := range []string{"file", "print-version", "wait", "separator"} {
		cmd.MarkFlagsMutuallyExclusive("prefix", other)
		cmd.MarkFlagsMutuallyExclusive("recursive", other)
	}
	cmd.MarkFlagsMutuallyExclusive("separator", "file")

	cmd.RunE = p.RunE(func(cmd *cobra.Command, args []string) error {
		if g.recursive || g.prefix.IsSet() {
			return g.printPrefixes(cmd, g.prefix.OrOperands(args))
		}
		return g.printKeys(cmd, args)
	})
	return cmd
}

// printPrefixes prints the keys with these prefixes, and their values.
func (g *get) printPrefixes(cmd *cobra.Command, args []string) error {
	if !cmd.Flags().Changed("timeout") {
		g.flags.node.Timeout = 0 // a listing may be long
	}

	return g.Connect(cmd, &g.flags.node, cli.KeysScope, func(ctx context.Context, c *client.Client) error {
		for _, arg := range args {
			prefix, err := g.flags.encoded.Decode(arg)
			if err == nil {
				err = g.List(ctx, c, cli.Listing{
					Command: "get", Prefix: prefix, Range: g.keyRange, Encoded: g.flags.encoded,
					Values: true, Limit: int(*g.limit), Format: *g.format,
				})
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// printKeys prints the values of single keys.
func (g *get) printKeys(cmd *cobra.Command, args []string) error {
	keys, err := g.flags.keys(args)
	switch {
	case err != nil:
		return err
	case len(keys) > 1 && g.file != "":
		return fmt.Errorf("%w: --file works only with a single key", cli.ErrUsage)
	case *g.limit != 0:
		return cli.FlagErrorf("%w: --limit needs --prefix", cli.ErrUsage)
	case g.keyRange.IsSet():
		return cli.FlagErrorf("%w: --start, --after, --before and --reverse need --prefix", cli.ErrUsage)
	case g.separator != "" && *g.format == cli.OutputJSON:
		return cli.FlagErrorf("%w: with -o json each value is on its own line: leave --separator out", cli.ErrUsage)
	}

	if g.flags.node.Timeout > 0 {
		g.flags.node.Timeout += time.Duration(len(keys)) * max(g.wait, 0)
	}

	return g.Connect(cmd, &g.flags.node, cli.KeysScope, func(ctx context.Context, c *client.Client) (missing error) {
		for i, key := range keys {
			value, err := g.read(ctx, c, key)
			switch {
			case err != nil:
				return err
			case g.printVersion: // a script captures standard error, so the version must be all that is there
				fmt.Fprintln(g.Stderr, formatVersion(value.Version))
				if !value.Found {
					missing = cli.ExitStatus(cli.ExitNotFound)
				}
			case !value.Found:
				missing = reportMissing(g.Program, key, "get")
			}

			if !value.Found && g.separator == "" {
				continue
			}
			if err := g.print(key, &value, i == len(keys)-1); err != nil {
				return err
			}
		}
		return missing
	})
}

// print writes a value to --file, or with its separator to standard output.
func (g *get) print(key string, value *client.Value, isLast bool) (err error) {
	text := value.Bytes
	if *g.format == cli.OutputJSON {
		text = cli.JSONLine(&record.Record{
			Key: key, Value: value.Bytes, Version: uint64(value.Version), Type: value.MediaType, TTL: value.TTL,
		})
	}
	if g.file != "" && g.file != "-" {
		return os.WriteFile(g.file, text, 0o666)
	}

	if !isLast || g.separator.endsRecords() {
		text = append(text, g.separator...)
	}
	_, err = g.Stdout.Write(text)

	endsLine := isLast || g.separator == ""
	if terminal, ok := g.Stdout.(*term.Writer); ok && endsLine && terminal.Last != '\n' { // start the prompt on a new line
		_, newlineErr := terminal.Write([]byte("\n"))
		err = errors.Join(err, newlineErr)
	}
	return err
}

// read reads a key. With --wait, it waits for a missing key to get a value.
func (g *get) read(ctx context.Context, c *client.Client, key string) (client.Value, error) {
	value, err := c.Get(ctx, key)
	if g.wait <= 0 || (err == nil && value.Found) {
		return value, err
	}
	g.Noticef("waiting for a value, for up to %v", g.wait)
	waitCtx, cancel := context.WithTimeout(ctx, g.wait)
	defer cancel()
	if value, err := c.Wait(waitCtx, key, 0); err == nil || waitCtx.Err() == nil {
		return value, err
	}
	return c.Get(ctx, key)
}
