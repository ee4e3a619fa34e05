package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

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
