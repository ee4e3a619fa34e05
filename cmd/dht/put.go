package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pipelinedht/httpapi"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

func putCommand(p *program) *cobra.Command {
	f := newKeyFlags(true)
	var file, mediaType string
	var ttl timeToLive
	var version bool
	f.StringVarP(&file, "file", "f", "", "`FILE` read the value from this file; -: standard input")
	f.Var(&ttl, "ttl", "`TIME` time to live, such as 30s, 24h or 7d; without it, the value does not expire")
	f.StringVar(&mediaType, "type", "", "`TYPE` media type of the value, such as text/plain; readers get it as Content-Type")
	f.BoolVar(&version, "print-version", false, "print the value's new version on standard error, for --if-version")
	cmd := &cobra.Command{
		Use:     "put KEY [VALUE]",
		Aliases: []string{"set"},
		Short:   "Set the value of a key",
		Long: `Set the value of a key to VALUE, or to the content of --file. With neither, the value is standard input, byte for
byte.

With --file, KEY defaults to the file's name, and the file's extension sets the media type. For compare-and-swap, use
--if-version.`,
		Example: `dht put users/7 Ada
dht put photos/7 -f ada.png
dht put session/7 anna --ttl 30m`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 && file != "" && file != "-" {
				args = []string{filepath.Base(file)}
			}
			return operands(1, 2)(cmd, args)
		},
	}
	f.addTo(cmd, p)
	cmd.RunE = p.do(func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			args, f.encoded = []string{filepath.Base(file)}, false
			p.sayOnTerminal("the key is %q", args[0])
		}
		key, err := f.key(args[0])
		if err != nil {
			return err
		}
		mediaType = cmp.Or(mediaType, mime.TypeByExtension(filepath.Ext(file)))
		value, err := p.value(args[1:], file)
		if err != nil {
			return err
		}
		return f.node.with(cmd.Context(), func(ctx context.Context, c *client.Client) error {
			v, err := c.Put(ctx, key, value, client.PutOptions{Condition: f.condition(), MediaType: mediaType, TTL: time.Duration(ttl)})
			if err == nil && version {
				fmt.Fprintln(p.stderr, v)
			}
			return err
		})
	})
	return cmd
}

func addCommand(p *program) *cobra.Command {
	f := newKeyFlags(false)
	var low, high int64
	var ttl timeToLive
	f.Int64Var(&low, "min", 0, "`N` change nothing if the sum would be lower")
	f.Int64Var(&high, "max", 0, "`N` change nothing if the sum would be higher")
	f.Var(&ttl, "ttl", "`TIME` time to live, such as 60s; applies only if the key has no value yet")
	return f.ask(p, &cobra.Command{
		Use:     "add KEY [N]",
		Aliases: []string{"incr"},
		Short:   "Increment or decrement a counter",
		Long: `Atomically add N, or 1, to the counter at KEY, and print the sum. A key without a value counts as 0.

If the sum would pass --min or --max, nothing changes, and the exit status is 4.`,
		Example: `dht add hits
dht add stock/shoe -2 --min 0
dht add limit/anna --max 100 --ttl 60s   # rate limit: 100 a minute`,
		Args: operands(1, 2),
	}, func(ctx context.Context, c *client.Client, key string, rest []string) error {
		by, options := int64(1), client.AddOptions{TTL: time.Duration(ttl)}
		if len(rest) > 0 {
			var err error
			if by, err = strconv.ParseInt(rest[0], 10, 64); err != nil {
				return fmt.Errorf("%w: %q: give a whole number", errUsage, shortened(rest[0]))
			}
		}
		if f.Changed("min") {
			options.Min = &low
		}
		if f.Changed("max") {
			options.Max = &high
		}
		sum, _, err := c.Add(ctx, key, by, options)
		if err == nil {
			_, err = fmt.Fprintln(p.stdout, sum)
		}
		return err
	})
}

// protectNumber moves the number of "dht add KEY -2" behind "--", because it is no flag.
func protectNumber(root *cobra.Command, args []string) []string {
	cmd, _, err := root.Find(args)
	if err != nil || cmd.Name() != "add" {
		return args
	}
	words := 0 // add and KEY
	for i, arg := range args {
		_, notNumber := strconv.Atoi(arg)
		switch {
		case arg == "--":
			return args
		case i > 0 && takesNext(cmd.Flags(), args[i-1]): // the value of a flag
		case !strings.HasPrefix(arg, "-"):
			words++
		case words == 2 && notNumber == nil:
			return append(slices.Delete(slices.Clone(args), i, i+1), "--", arg)
		}
	}
	return args
}

// expireCommand is for a value that stays the same. dht put --ttl would write it again, and replace what
// others have written meanwhile.
func expireCommand(p *program) *cobra.Command {
	return newKeyFlags(false).ask(p, &cobra.Command{
		Use:   "expire KEY TIME",
		Short: "Set or remove the TTL of a key",
		Example: `dht expire session/7 30m
dht expire session/7 none               # no expiry`,
		Args: operands(2, 2),
	}, func(ctx context.Context, c *client.Client, key string, rest []string) error {
		ttl, err := httpapi.ParseTTL(rest[0])
		if rest[0] == "none" {
			ttl, err = 0, nil
		}
		if err != nil {
			return fmt.Errorf("%w: %q is not a TTL: give one such as 30s, 15m, 24h or 7d, up to 100 years, or none", errUsage, shortened(rest[0]))
		}
		if err = c.Renew(ctx, key, ttl, client.Condition{}); errors.Is(err, client.ErrCondition) {
			return p.missing(key)
		}
		return err
	})
}

// checkValue finds the command that args name. It refuses a put with a flag in the place of VALUE, as in "dht
// put k $V": with -f/etc/hostname the command would store that file, and with -h nothing. A flag that takes
// the next argument may stand there, as in "dht put k --file f": a value alone is never two arguments.
func checkValue(root *cobra.Command, args []string) (*cobra.Command, error) {
	cmd, args, err := root.Find(args)
	if err != nil || cmd.Name() != "put" {
		return cmd, nil // Execute says what is wrong
	}
	flags := cmd.Flags()
	flags.SetInterspersed(false) // stops behind the key
	defer flags.SetInterspersed(true)
	value := ""
	if err := flags.Parse(args); err == nil && flags.ArgsLenAtDash() < 0 {
		value = flags.Arg(1)
	}
	behind := value == "--" && flags.NArg() > 2 // the value stands behind it
	if len(value) < 2 || value[0] != '-' || behind || takesNext(flags, value) {
		return cmd, nil
	}
	return cmd, fmt.Errorf("VALUE %q looks like a flag: put flags before KEY", shortened(value))
}

// takesNext reports whether arg is a flag that has its value in the next argument.
func takesNext(flags *pflag.FlagSet, arg string) bool {
	var f *pflag.Flag
	if name, isLong := strings.CutPrefix(arg, "--"); isLong {
		f = flags.Lookup(name)
	} else if len(arg) == 2 && arg[0] == '-' {
		f = flags.ShorthandLookup(arg[1:])
	}
	return f != nil && f.NoOptDefVal == ""
}

// value returns the value to put: the argument if there is one, else the content of the file.
func (p *program) value(arg []string, file string) ([]byte, error) {
	switch {
	case len(arg) > 0 && file != "":
		return nil, fmt.Errorf("%w: give the value as an argument or with --file, not both", errUsage)
	case len(arg) > 0:
		if arg[0] == "-" && isPipe(p.stdin) {
			fmt.Fprintln(p.stderr, "dht: the value is '-', and the pipe is not read: to store standard input, leave VALUE out")
		}
		return []byte(arg[0]), nil
	}
	in, err := p.open(cmp.Or(file, "-"), "the value")
	if err != nil {
		return nil, err
	}
	defer in.Close()
	value, err := io.ReadAll(io.LimitReader(in, maxValueBytes+1)) // /dev/zero has no end, and a disk image fills the memory
	if err == nil && len(value) > maxValueBytes {
		err = fmt.Errorf("the value is larger than %d MiB, which no node accepts", maxValueBytes>>20)
	}
	return value, err
}

// del is a run of dht del.
type del struct {
	*program
	flags     *keyFlags
	strict    bool
	recursive bool
	all       bool
	yes       bool
}

func delCommand(p *program) *cobra.Command {
	d := del{program: p, flags: newKeyFlags(true)}
	d.flags.BoolVar(&d.strict, "strict", false, "exit with status 3 if a key had no value")
	d.flags.BoolVarP(&d.recursive, "recursive", "r", false, "delete all keys with the prefix KEY")
	d.flags.BoolVar(&d.all, "all", false, "delete all keys of the cluster")
	d.flags.BoolVar(&d.yes, "yes", false, "with --recursive or --all: do not ask")
	cmd := &cobra.Command{
		Use:     "del KEY...",
		Aliases: []string{"delete", "rm"},
		Short:   "Delete keys, or all keys with a prefix",
		Long: `Delete keys. A key without a value is not an error.

With --recursive or --all, the command counts the keys and asks for confirmation. Without a terminal it needs --yes.`,
		Example: `dht del users/7
dht del -r users/`,
		Args: func(cmd *cobra.Command, args []string) error {
			if d.all {
				return operands(0, 0)(cmd, args)
			}
			return operands(1, -1)(cmd, args)
		},
	}
	d.flags.addTo(cmd, p)
	for _, many := range []string{"recursive", "all"} {
		for _, other := range []string{"if-absent", "if-present", "if-version"} {
			cmd.MarkFlagsMutuallyExclusive(many, other)
		}
	}
	cmd.RunE = p.do(func(cmd *cobra.Command, args []string) error {
		if (d.recursive || d.all) && !cmd.Flags().Changed("timeout") {
			d.flags.node.timeout = 0 // there may be many keys
		}
		return d.run(cmd.Context(), args)
	})
	return cmd
}

func (d *del) run(ctx context.Context, args []string) error {
	keys, err := d.flags.keys(args)
	switch {
	case err != nil:
		return err
	case d.all:
		keys = []string{""}
	case len(keys) > 1 && d.flags.version != 0:
		return fmt.Errorf("%w: --if-version is for one key", errUsage)
	}
	return d.flags.node.with(ctx, func(ctx context.Context, c *client.Client) (missing error) {
		for _, key := range keys {
			existed := true
			if d.recursive || d.all {
				existed, err = d.removeAll(ctx, c, key)
			} else {
				existed, err = c.Delete(ctx, key, d.flags.condition())
			}
			if err != nil {
				return err
			}
			switch {
			case existed:
			case d.strict:
				missing = d.missing(key)
			default:
				d.sayOnTerminal("nothing to delete: %q", shortened(key))
				d.explainStar(key, "del -r")
			}
		}
		return missing
	})
}

// removeAll deletes all keys with a prefix, if the user agrees. It reports whether there were any.
func (d *del) removeAll(ctx context.Context, c *client.Client, prefix string) (existed bool, err error) {
	done := d.newCounter()
	defer done.progress.end()
	if !d.yes {
		found, err := c.Count(ctx, prefix)
		if err != nil || found == 0 {
			return false, err
		}
		done.of = int(found)
		these := fmt.Sprintf("%s with the prefix %q", countedKeys(done.of), shortened(prefix))
		if prefix == "" {
			these = "all " + countedKeys(done.of) + " of the cluster"
		}
		if err := d.confirm(fmt.Sprintf("Delete %s? Type yes to continue: ", these), "yes"); err != nil {
			return false, err
		}
	}
	var listed error
	removals := func(yield func(record.Operation) bool) {
		for r, err := range c.List(ctx, client.Listing{Prefix: prefix}) {
			if listed = err; err != nil || !yield(record.Operation{Op: "delete", Record: record.Record{Key: r.Key}}) {
				return
			}
		}
	}
	for a, err := range c.Batch(ctx, removals) {
		if err != nil {
			return true, fmt.Errorf("%w; %s deleted: run this again for the rest", err, countedKeys(done.keys))
		}
		if done.add(); a.Status != http.StatusOK {
			done.failKey(&a)
		}
	}
	if done.keys == 0 {
		return false, listed
	}
	done.progress.end()
	d.sayOnTerminal("%s deleted", countedKeys(done.keys-done.failed))
	return true, errors.Join(listed, done.status())
}
