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
its keys are merged into the new one. The command returns when rebalancing is done.`,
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
		report, err := c.Join(ctx, peers)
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
