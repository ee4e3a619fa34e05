package cluster

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/client"
)

func Peers(p *cli.Program) *cobra.Command {
	flags := cli.NewFlagGroup("Flags")
	outFormat := flags.OutputFlag()
	return p.ClientCommand(&cobra.Command{
		Use:   "peers",
		Short: "List the cluster's nodes, starting with the one at --addr",
		Args:  cli.Operands(0, 0),
	}, cli.ClusterScope, cli.DefaultTimeout, func(ctx context.Context, c *client.Client, _ []string) error {
		names, err := c.Peers(ctx)
		if err != nil {
			return err
		}
		return p.Print(*outFormat, names, "%s\n", strings.Join(names, "\n"))
	}, flags)
}
