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
	confirm := p.NewConfirmation(flags, "with --lose-data: do not ask")
	var node cli.Remote

	cmd := &cobra.Command{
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
	}
	cli.AddFlagGroups(cmd, flags, node.Flags(cli.DefaultTimeout))
	p.RegisterCompletion(cmd, &node)

	cmd.RunE = p.RunE(func(cmd *cobra.Command, args []string) error {
		name := args[0]
		if err := httpapi.CheckName(name); err != nil {
			return fmt.Errorf("%w: %w", cli.ErrUsage, err)
		}
		if *loseData {
			if err := confirm.Ask(fmt.Sprintf("Give up the writes that only %s has, for good?", name)); err != nil {
				return err
			}
		}

		return p.Connect(cmd, &node, cli.ClusterScope, func(ctx context.Context, c *client.Client) error {
			report, err := c.Forget(ctx, name, *loseData)
			if err != nil {
				return err
			}
			if report.Lost+report.RolledBack > 0 {
				p.Warnf("backups from now on lack this data too: restore an earlier point, which 'dht restore DIR --list' shows, with --at")
			}
			return p.Print(*outFormat, report, "%s\n", describeRemoval(name, report))
		})
	})
	return cmd
}

// describeRemoval describes the result of dht forget, including any data loss.
func describeRemoval(name string, report client.ForgetReport) string {
	state := " is removed as soon as its partitions are re-replicated"
	if report.Gone {
		state = " is removed"
	}

	if report.Lost > 0 {
		state += fmt.Sprintf(". %s empty, because no other node had keys there: any that only %s had are lost",
			english.Count(report.Lost, "partition restarts", "partitions restart"), name)
	}
	if report.RolledBack > 0 {
		state += fmt.Sprintf(". %s from an older replica, and may lack the latest writes",
			english.Count(report.RolledBack, "partition continues", "partitions continue"))
	}
	if report.Shortfall > 0 {
		state += fmt.Sprintf(". The other nodes lack about %s for its replicas, so their repair waits: add a node, or free space",
			cli.FormatSize(uint64(report.Shortfall)))
	}
	return name + state
}
