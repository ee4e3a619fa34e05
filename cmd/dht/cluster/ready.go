package cluster

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/client"
)

func Ready(p *cli.Program) *cobra.Command {
	flags := cli.NewFlagGroup("Flags")
	wait := flags.Bool("wait", false, "wait until the node is ready, for up to --timeout")

	return p.ClientCommand(&cobra.Command{
		Use:   "ready",
		Short: "Check whether a node is ready for clients, or wait for it",
		Long: `Check whether the node at --addr is ready for clients. In a rolling restart, wait for this
before you restart the next node.`,
		Example: `dht ready --wait --timeout 10m --addr 10.0.0.1:9876`,
		Args:    cli.Operands(0, 0),
	}, cli.NodeScope, cli.DefaultTimeout, func(ctx context.Context, c *client.Client, _ []string) error {
		err := c.Ready(ctx)
		if *wait && err != nil {
			p.Noticef("waiting until the node is ready")
		}

		const pollInterval = 200 * time.Millisecond
		for *wait && err != nil && ctx.Err() == nil {
			select {
			case <-time.After(pollInterval):
			case <-ctx.Done():
				return err
			}
			if again := c.Ready(ctx); again == nil || ctx.Err() == nil {
				err = again
			}
		}
		return err
	}, flags)
}
