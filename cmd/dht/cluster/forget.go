package cluster

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/internal/english"
	"pipelinedht/httpapi"
	"pipelinedht/httpapi/client"
)

// Forget builds dht forget.
func Forget(p *cli.Program) *cobra.Command {
	flags := cli.NewFlagGroup("Flags")
	loseData := flags.Bool("lose-data", false, "give up the data that only this node has")
	outFormat := flags.OutputFlag()
	return p.ClientCommand(&cobra.Command{
		Use:   "forget NAME",
		Short: "Remove a dead node for good",
		Long: `Remove the node called NAME from the cluster of the node at --addr. Its process must have ended for good. To
remove a running node, use dht leave. NAME may also be the id that dht status -o json shows. If the other nodes
lack the space for its replicas, it is still removed, and the repair waits for room.

If the node has the only in-sync replica of some partitions, it is not removed. Restart it. If you cannot, add
--lose-data. Each of these partitions then continues from its newest older replica, without the writes since. If
that replica's node is down, the partition waits until you start or forget it. A partition without another
replica starts empty. First make sure that the node is not still running behind a network partition. Its clients
would read stale data there.`,
		Example: `dht forget peer3`,
		Args:    cli.Operands(1, 1),
	}, cli.ClusterScope, cli.DefaultTimeout, func(ctx context.Context, c *client.Client, args []string) error {
		if err := httpapi.CheckName(args[0]); err != nil {
			return fmt.Errorf("%w: %w", cli.ErrUsage, err)
		}
		report, err := c.Forget(ctx, args[0], *loseData)
		if err != nil {
			return err
		}
		state := " is removed as soon as its partitions are re-replicated"
		if report.Gone {
			state = " is removed"
		}
		if report.Lost > 0 {
			state += fmt.Sprintf(". %s empty, because no other node had keys there: any that only %s had are lost",
				english.Count(report.Lost, "partition restarts", "partitions restart"), args[0])
		}
		if report.RolledBack > 0 {
			state += fmt.Sprintf(". %s from an older replica, and may lack the latest writes",
				english.Count(report.RolledBack, "partition continues", "partitions continue"))
		}
		if report.Shortfall > 0 {
			state += fmt.Sprintf(". The other nodes lack about %s for its replicas, so their repair waits: add a node, or free space",
				cli.FormatSize(uint64(report.Shortfall)))
		}
		return p.Print(*outFormat, report, "%s\n", args[0]+state)
	}, flags)
}
