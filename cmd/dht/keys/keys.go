package keys

import (
	"context"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

func Keys(p *cli.Program) *cobra.Command {
	var encoded cli.EncodedFlag
	f := cli.NewFlagGroup("Flags")
	prefixFlag := f.PrefixFlag(cli.PrefixOperandUsage)
	limit := addLimitFlag(f, "`N` list only the first N keys")
	var keys cli.Range
	keys.AddTo(f)
	encoded.AddTo(f, "PREFIX or KEY")
	local := f.Bool("local", false, "list only the keys for which this node is primary")
	outFormat := f.OutputFlag()
	var node cli.Remote

	cmd := &cobra.Command{
		Use:     "keys [PREFIX]",
		Aliases: []string{"ls"},
		Short:   "List the keys of the cluster, or those with a prefix",
		Long: `List the keys that start with PREFIX, or all keys of the cluster. Each line has one key, in byte
order. Control characters and '%' are percent-encoded. To pass such a key to another command, add --encoded.`,
		Example: `dht keys --prefix users/
dht keys users/ --limit 10 -o json
dht keys log/ --reverse --limit 20`,
		Args: func(cmd *cobra.Command, args []string) error {
			if *local && len(prefixFlag.OrOperands(args)) > 0 {
				return cli.FlagErrorf("--local lists all keys of the node: leave PREFIX out")
			}
			if *local && keys.IsSet() {
				return cli.FlagErrorf("--local lists all keys of the node: leave --start, --after, --before and --reverse out")
			}
			return prefixFlag.InsteadOf("PREFIX", cli.Operands(0, 1))(cmd, args)
		},
	}
	cli.AddFlagGroups(cmd, f, node.Flags(0))
	p.RegisterCompletion(cmd, &node)

	cmd.RunE = p.RunE(func(cmd *cobra.Command, args []string) error {
		scope := cli.KeysScope
		if *local {
			scope = cli.NodeKeysScope
		}

		return p.Connect(cmd, &node, scope, func(ctx context.Context, c *client.Client) error {
			prefix, err := prefixFlag.Decode(args, encoded)
			if err != nil {
				return err
			}

			l := cli.Listing{Command: "keys", Prefix: prefix, Range: keys, Encoded: encoded, Limit: int(*limit), Format: *outFormat}
			if !*local {
				return p.List(ctx, c, l)
			}

			_, err = p.PrintRecords(l, func(yield func(record.Record, error) bool) {
				for key, err := range c.Keys(ctx) {
					if !yield(record.Record{Key: key}, err) {
						return
					}
				}
			})
			return err
		})
	})
	return cmd
}
