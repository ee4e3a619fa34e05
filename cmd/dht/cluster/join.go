package cluster

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/internal/english"
	"pipelinedht/httpapi/client"
)

// Join builds dht join.
func Join(p *cli.Program) *cobra.Command {
	flags := cli.NewFlagGroup("Flags")
	outFormat := flags.OutputFlag()
	return p.ClientCommand(&cobra.Command{
		Use:   "join HOST:PORT...",
		Short: "Move a node into another cluster",
		Long: `Make the node at --addr join the cluster of the first peer that responds. The node leaves its current cluster, and
its keys are merged into the new one. The command returns when rebalancing is done.

A join also salvages most of a damaged replica that no other node can repair, and deletes the rest. So without backups,
copy the stopped node's data directory first. Start any nodes that are down, stop the clients, and let the backup add a
point if it still can. If the damaged node is alone, join it to a new node. Otherwise:

  1. Stop the node, run dht forget NAME --lose-data, and start it again. It keeps its data.
  2. Run dht leave --addr NODE, and then dht join --addr NODE MEMBER.

Then restore the last point from before, with dht restore --at TIME. Add --exact if the clients had stopped by that
time. Finally, retire the damaged node with dht leave.`,
		Example: `dht join --addr localhost:9877 localhost:9876`,
		Args:    cli.Operands(1, -1),
	}, cli.NodeScope, 0, func(ctx context.Context, c *client.Client, peers []string) error {
		for i, entry := range peers {
			contact, err := cli.ParseJoinContact(entry)
			if err != nil {
				return fmt.Errorf("%w: %w", cli.ErrUsage, err)
			}
			peers[i] = cmp.Or(contact.Name, "peer") + ":" + contact.Address // any name will do: the node looks up the real one
		}

		p.Noticef("waiting until rebalancing is done")
		stopReports := reportStalls(ctx, p, c) // a node first leaves its current cluster, which may stall
		report, err := c.Join(ctx, peers)
		stopReports()
		if report.Damaged > 0 {
			p.Warnf("warning: the node's disk is damaged, so the join has left out %s, which its log names: "+
				"restore the last point from before, with dht restore --at", english.Count(report.Damaged, "range of keys", "ranges of keys"))
		}

		switch {
		case err != nil:
			return err
		case *outFormat == cli.OutputJSON:
			return p.PrintJSON(report)
		case report.AlreadyMember:
			fmt.Fprintln(p.Stdout, "the node is a member of that cluster already")
		case report.Imported+report.Lost+report.Replaced == 0:
			fmt.Fprintln(p.Stdout, "joined")
		default:
			fmt.Fprintf(p.Stdout, "joined; keys imported: %d; not imported, as the cluster has a later write: %d; "+
				"older values of the cluster that were replaced: %d\n", report.Imported, report.Lost, report.Replaced)
		}

		if report.Waiting > 0 {
			fmt.Fprintf(p.Stdout, "%s unavailable: all in-sync replicas are down: restart those nodes, or see dht forget --help\n",
				english.Count(report.Waiting, "partition is", "partitions are"))
		}
		return nil
	}, flags)
}
