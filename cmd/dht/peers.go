package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi/client"
)

func peersCommand(p *program) *cobra.Command {
	flags := newGroup("Flags")
	as := flags.output()
	return p.ask(&cobra.Command{
		Use:   "peers",
		Short: "List the cluster's nodes, starting with the one at --addr",
		Args:  operands(0, 0),
	}, answerTimeout, func(ctx context.Context, c *client.Client, _ []string) error {
		names, err := c.Peers(ctx)
		if err != nil {
			return err
		}
		return p.print(*as, names, "%s\n", strings.Join(names, "\n"))
	}, flags)
}
