package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

// get is a run of dht get.
type get struct {
	*program
	flags        *keyFlags
	file         string
	printVersion bool
	recursive    bool
	wait         time.Duration
	format       *outputFormat
}

func getCommand(p *program) *cobra.Command {
	g := get{program: p, flags: newKeyFlags(false)}
	g.flags.StringVarP(&g.file, "file", "f", "", "`FILE` write the value to this file instead of standard output")
	g.flags.BoolVar(&g.printVersion, "print-version", false, "print the value's version on standard error, for --if-version")
	g.flags.DurationVar(&g.wait, "wait", 0, "`TIME` how long to wait for a value if there is none")
	g.flags.BoolVarP(&g.recursive, "recursive", "r", false, "print all keys with the prefix KEY, and their values")
	g.format = g.flags.outputFlag()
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
	cmd.RunE = p.runE(func(cmd *cobra.Command, args []string) error {
		if g.recursive && !cmd.Flags().Changed("timeout") {
			g.flags.node.timeout = 0 // a listing may be long
		}
		return g.run(cmd.Context(), args)
	})
	return cmd
}

func (g *get) run(ctx context.Context, args []string) error {
	if g.recursive {
		return g.flags.node.withClient(ctx, func(ctx context.Context, c *client.Client) error {
			for _, arg := range args {
				if err := g.list(ctx, c, "get -r", []string{arg}, g.flags.encoded, *g.format); err != nil {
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
	return g.flags.node.withClient(ctx, func(ctx context.Context, c *client.Client) (missing error) {
		for _, key := range keys {
			value, err := g.read(ctx, c, key)
			switch {
			case err != nil:
				return err
			case !value.Found:
				missing = g.reportMissing(key)
				continue
			case g.printVersion:
				fmt.Fprintln(g.stderr, value.Version)
			}
			if err := g.print(key, &value); err != nil {
				return err
			}
		}
		return missing
	})
}

// print writes a value to standard output or to --file.
func (g *get) print(key string, value *client.Value) (err error) {
	text := value.Bytes
	if *g.format == outputJSON {
		text = jsonLine(&record.Record{
			Key: key, Value: value.Bytes, Version: uint64(value.Version), Type: value.MediaType, TTL: value.TTL,
		})
	}
	if g.file != "" && g.file != "-" {
		return os.WriteFile(g.file, text, 0o666)
	}
	_, err = g.stdout.Write(text)
	if terminal, ok := g.stdout.(*terminalWriter); ok && terminal.last != '\n' { // start the prompt on a new line
		_, newlineErr := terminal.Write([]byte("\n"))
		err = errors.Join(err, newlineErr)
	}
	return err
}

// read reads a key. With --wait, it waits for a missing key to get a value.
func (g *get) read(ctx context.Context, c *client.Client, key string) (client.Value, error) {
	value, err := c.Get(ctx, key)
	if g.wait <= 0 || err == nil && value.Found {
		return value, err
	}
	g.noticef("waiting for a value, for up to %v", g.wait)
	waitCtx, cancel := context.WithTimeout(ctx, g.wait)
	defer cancel()
	if value, err := c.Wait(waitCtx, key, 0); err == nil || waitCtx.Err() == nil {
		return value, err
	}
	return c.Get(ctx, key)
}
