package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi/client"
)

func peersCommand(p *program) *cobra.Command {
	flags := newFlagGroup("Flags")
	outFormat := flags.outputFlag()
	return p.clientCommand(&cobra.Command{
		Use:   "peers",
		Short: "List the cluster's nodes, starting with the one at --addr",
		Args:  operands(0, 0),
	}, defaultTimeout, func(ctx context.Context, c *client.Client, _ []string) error {
		names, err := c.Peers(ctx)
		if err != nil {
			return err
		}
		return p.print(*outFormat, names, "%s\n", strings.Join(names, "\n"))
	}, flags)
}
