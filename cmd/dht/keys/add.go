package keys

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/client"
)

func Add(p *cli.Program) *cobra.Command {
	f := newKeyFlags(false)
	var low, high int64
	var ttl ttlFlag
	f.Int64Var(&low, "min", 0, "`N` change nothing if the sum would be lower")
	f.Int64Var(&high, "max", 0, "`N` change nothing if the sum would be higher")
	f.Var(&ttl, "ttl", "`TIME` time to live, such as 60s; applies only if the key has no value yet")
	f.retry.addKeyFlag(f.FlagGroup)

	cmd := f.keyCommand(p, &cobra.Command{
		Use:     "add KEY [N]",
		Aliases: []string{"incr"},
		Short:   "Increment or decrement a counter",
		Long: `Atomically add N, or 1, to the counter at KEY, and print the sum. A missing key counts as 0. If the sum would be below
--min or above --max, nothing changes, and the exit status is 4. A token needs the permissions to read and to write KEY.

If a node fails, the command retries without adding N twice. Running the command again does add N again, unless both runs
have the same --idempotency-key.`,
		Example: `dht add hits
dht add stock/shoe -2 --min 0
dht add limit/anna --max 100 --ttl 60s   # rate limit: 100 a minute
id=$(openssl rand -hex 16)               # a new ID for each write
dht add orders --idempotency-key "$id"   # safe to rerun for 5 minutes`,
		Args: cli.Operands(1, 2),
	}, func(ctx context.Context, c *client.Client, key string, rest []string) error {
		delta := int64(1)
		if len(rest) > 0 {
			var err error
			if delta, err = strconv.ParseInt(rest[0], 10, 64); err != nil {
				return fmt.Errorf("%w: %q: give a whole number", cli.ErrUsage, cli.Truncate(rest[0]))
			}
		}

		options := client.AddOptions{TTL: time.Duration(ttl)}
		if f.Changed("min") {
			options.Min = &low
		}
		if f.Changed("max") {
			options.Max = &high
		}

		sum, _, err := c.Add(f.retry.apply(ctx, c), key, delta, options)
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintln(p.Stdout, sum); err != nil {
			return fmt.Errorf("the counter is now %d, but %w", sum, err)
		}
		return nil
	})

	p.SetArgFilter(cmd, escapeNegativeNumber)
	return cmd
}

// escapeNegativeNumber moves the number in "dht add KEY -2" behind "--", so that it is not parsed as a flag.
func escapeNegativeNumber(cmd *cobra.Command, args []string) ([]string, error) {
	words := 0 // non-flag arguments seen so far; the number follows "add" and KEY
	for i, arg := range args {
		_, parseErr := strconv.ParseFloat(arg, 64) // accept floats too, so that the command can reject them clearly
		switch {
		case arg == "--":
			return args, nil
		case i > 0 && cli.TakesValue(cmd.Flags(), args[i-1]): // the value of a flag
		case !strings.HasPrefix(arg, "-"):
			words++
		case words == 2 && parseErr == nil:
			return append(slices.Delete(slices.Clone(args), i, i+1), "--", arg), nil
		}
	}
	return args, nil
}
