package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

func keysCommand(p *program) *cobra.Command {
	var encoded encodedFlag
	f := newFlagGroup("Flags")
	prefixFlag := f.prefixFlag(prefixOperandUsage)
	limit := f.limitFlag("`N` list only the first N keys")
	encoded.addTo(f, "PREFIX")
	local := f.Bool("local", false, "list only the keys for which this node is primary, unordered")
	outFormat := f.outputFlag()
	return p.clientCommand(&cobra.Command{
		Use:     "keys [PREFIX]",
		Aliases: []string{"ls"},
		Short:   "List the keys of the cluster, or those with a prefix",
		Long: `List the keys that start with PREFIX, or all keys of the cluster. Each line has one key, in byte
order. Control characters and '%' are percent-encoded. To use such a key, add --encoded to the other command.`,
		Example: `dht keys --prefix users/
dht keys users/ --limit 10 -o json`,
		Args: func(cmd *cobra.Command, args []string) error {
			if *local && len(prefixFlag.orOperands(args)) > 0 {
				return fmt.Errorf("%w--local lists all keys of the node: leave PREFIX out", errFlag)
			}
			return prefixFlag.insteadOf("PREFIX", operands(0, 1))(cmd, args)
		},
	}, 0, func(ctx context.Context, c *client.Client, args []string) error {
		prefix, err := prefixFlag.decode(args, encoded)
		if err != nil {
			return err
		}
		l := listing{command: "keys", prefix: prefix, limit: int(*limit), format: *outFormat}
		if !*local {
			return p.list(ctx, c, l)
		}
		_, err = p.printRecords(l, func(yield func(record.Record, error) bool) {
			for key, err := range c.Keys(ctx) {
				if !yield(record.Record{Key: key}, err) {
					return
				}
			}
		})
		return err
	}, f)
}
