package keys

import (
	"context"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/client"
)

func Count(p *cli.Program) *cobra.Command {
	var encoded cli.EncodedFlag
	f := cli.NewFlagGroup("Flags")
	prefixFlag := f.PrefixFlag(cli.PrefixOperandUsage)
	encoded.AddTo(f, "PREFIX")
	outFormat := f.OutputFlag()

	return p.ClientCommand(&cobra.Command{
		Use:   "count [PREFIX]",
		Short: "Count the keys of the cluster, or those with a prefix",
		Long: `Print the number of keys that start with PREFIX, or of all keys. The nodes do the counting, so no keys are transferred.
A key that is written or deleted during the count may or may not be included.`,
		Example: `dht count --prefix users/`,
		Args:    prefixFlag.InsteadOf("PREFIX", cli.Operands(0, 1)),
	}, cli.KeysScope, 0, func(ctx context.Context, c *client.Client, args []string) error {
		prefix, err := prefixFlag.Decode(args, encoded)
		if err != nil {
			return err
		}

		keys, err := c.Count(ctx, prefix)
		if err != nil {
			return cli.WithPrefixHint(err, prefix, "count")
		}
		if keys == 0 {
			if err := p.RejectGlob(prefix, "count"); err != nil {
				return err
			}
		}
		return p.Print(*outFormat, map[string]int64{"count": keys}, "%d\n", keys)
	}, f)
}
