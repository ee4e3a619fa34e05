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
	cmd.RunE = p.runE(func(cmd *cobra.Command, args []string) error {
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
	case len(keys) > 1 && d.flags.ifVersion != 0:
		return fmt.Errorf("%w: --if-version is for one key", errUsage)
	}
	return d.flags.node.withClient(ctx, func(ctx context.Context, c *client.Client) (missing error) {
		for _, key := range keys {
			existed := true
			if d.recursive || d.all {
				existed, err = d.deletePrefix(ctx, c, key)
			} else {
				existed, err = c.Delete(ctx, key, d.flags.condition())
			}
			if err != nil {
				return err
			}
			switch {
			case existed:
			case d.strict:
				missing = d.reportMissing(key)
			default:
				d.noticef("nothing to delete: %q", truncate(key))
				d.hintGlob(key, "del -r")
			}
		}
		return missing
	})
}

// deletePrefix deletes all keys with a prefix, after confirmation. It reports whether there were any.
func (d *del) deletePrefix(ctx context.Context, c *client.Client, prefix string) (existed bool, err error) {
	count := d.newKeyCounter()
	defer count.progress.clear()
	if !d.yes {
		found, err := c.Count(ctx, prefix)
		if err != nil || found == 0 {
			return false, err
		}
		count.total = int(found)
		what := fmt.Sprintf("%s with the prefix %q", formatKeyCount(count.total), truncate(prefix))
		if prefix == "" {
			what = "all " + formatKeyCount(count.total) + " of the cluster"
		}
		if err := d.confirm(fmt.Sprintf("Delete %s? Type yes to continue: ", what), "yes"); err != nil {
			return false, err
		}
	}
	var listErr error
	deletes := func(yield func(record.Operation) bool) {
		for r, err := range c.List(ctx, client.Listing{Prefix: prefix}) {
			if listErr = err; err != nil || !yield(record.Operation{Op: "delete", Record: record.Record{Key: r.Key}}) {
				return
			}
		}
	}
	for result, err := range c.Batch(ctx, deletes) {
		if err != nil {
			return true, fmt.Errorf("%w; %s deleted: run this again for the rest", err, formatKeyCount(count.keys))
		}
		if count.add(); result.Status != http.StatusOK {
			count.failKey(&result)
		}
	}
	if count.keys == 0 {
		return false, listErr
	}
	count.progress.clear()
	d.noticef("%s deleted", formatKeyCount(count.keys-count.failed))
	return true, errors.Join(listErr, count.err())
}
