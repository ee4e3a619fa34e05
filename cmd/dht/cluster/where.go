package cluster

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/client"
)

func Where(p *cli.Program) *cobra.Command {
	var encoded cli.EncodedFlag
	f := cli.NewFlagGroup("Flags")
	encoded.AddTo(f, "KEY")
	outFormat := f.OutputFlag()

	return p.ClientCommand(&cobra.Command{
		Use:   "where KEY",
		Short: "Show a key's partition and replicas",
		Args:  cli.Operands(1, 1),
	}, cli.ClusterScope, cli.DefaultTimeout, func(ctx context.Context, c *client.Client, args []string) error {
		key, err := encoded.DecodeKey(args[0])
		if err != nil {
			return err
		}
		place, err := c.Place(ctx, key)
		if err != nil {
			return err
		}

		followers := ""
		for _, peer := range place.InSync {
			if peer.ID != place.Primary.ID {
				followers += " " + peer.Name
				if peer.Zone != "" {
					followers += " (" + peer.Zone + ")"
				}
			}
		}

		zone := place.Primary.Zone
		if zone != "" {
			zone += ", "
		}

		down := ""
		if place.Primary.Away() {
			down = "; " + place.Primary.Name + " is down"
		}

		return p.Print(*outFormat, place, "partition %d: primary %s (%s%s), followers%s%s\n", place.Partition,
			place.Primary.Name, zone, place.Primary.Address, cmp.Or(followers, " none"), down)
	}, f)
}
