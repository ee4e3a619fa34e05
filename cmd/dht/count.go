package main

import (
	"context"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi/client"
)

func countCommand(p *program) *cobra.Command {
	var encoded encodedFlag
	f := newFlagGroup("Flags")
	prefixFlag := f.prefixFlag(prefixOperandUsage)
	encoded.addTo(f, "PREFIX")
	outFormat := f.outputFlag()
	return p.clientCommand(&cobra.Command{
		Use:   "count [PREFIX]",
		Short: "Count the keys of the cluster, or those with a prefix",
		Long: `Print how many keys start with PREFIX, or how many the cluster has. The nodes count their keys and send
none. A key that is written or deleted meanwhile may or may not be counted.`,
		Example: `dht count --prefix users/`,
		Args:    prefixFlag.insteadOf("PREFIX", operands(0, 1)),
	}, 0, func(ctx context.Context, c *client.Client, args []string) error {
		prefix, err := prefixFlag.decode(args, encoded)
		if err != nil {
			return err
		}
		keys, err := c.Count(ctx, prefix)
		if err != nil {
			return withPrefixHint(err, prefix, "count")
		}
		if keys == 0 {
			p.hintGlob(prefix, "count")
		}
		return p.print(*outFormat, map[string]int64{"count": keys}, "%d\n", keys)
	}, f)
}
