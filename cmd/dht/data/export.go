package data

import (
	"context"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/client"
)

func Export(p *cli.Program) *cobra.Command {
	var encoded cli.EncodedFlag
	f := cli.NewFlagGroup("Flags")
	prefixFlag := f.PrefixFlag(cli.PrefixOperandUsage)
	var keys cli.Range
	keys.AddTo(f)
	encoded.AddTo(f, "PREFIX or KEY")
	return p.ClientCommand(&cobra.Command{
		Use:   "export [PREFIX]",
		Short: "Print all keys with their values, for dht import",
		Long: `Print the keys that start with PREFIX, or all keys of the cluster. Each line is a JSON object with a key, its
value, its media type and its remaining TTL. If a key changes meanwhile, you get either the old
or the new value.

To save a whole cluster, use dht backup. It is smaller, and keeps versions.`,
		Example: `dht export --prefix users/ > users.ndjson
dht import users.ndjson --addr other:9876`,
		Args: prefixFlag.InsteadOf("PREFIX", cli.Operands(0, 1)),
	}, cli.KeysScope, 0, func(ctx context.Context, c *client.Client, args []string) error {
		prefix, err := prefixFlag.Decode(args, encoded)
		if err != nil {
			return err
		}
		return p.List(ctx, c, cli.Listing{
			Command: "export", Prefix: prefix, Range: keys, Encoded: encoded, Values: true, Format: cli.OutputJSON,
		})
	}, f)
}
