package main

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi/client"
)

func whereCommand(p *program) *cobra.Command {
	f := newKeyFlags(false)
	outFormat := f.outputFlag()
	return f.keyCommand(p, &cobra.Command{
		Use:   "where KEY",
		Short: "Show a key's partition and replicas",
		Args:  operands(1, 1),
	}, func(ctx context.Context, c *client.Client, key string, _ []string) error {
		place, err := c.Place(ctx, key)
		if err != nil {
			return err
		}
		followers, zone := "", place.Primary.Zone
		for _, peer := range place.InSync {
			if peer.ID != place.Primary.ID {
				followers += " " + peer.Name
				if peer.Zone != "" {
					followers += " (" + peer.Zone + ")"
				}
			}
		}
		if zone != "" {
			zone += ", "
		}
		down := ""
		if place.Primary.Away() {
			down = "; " + place.Primary.Name + " is down"
		}
		return p.print(*outFormat, place, "partition %d: primary %s (%s%s), followers%s%s\n", place.Partition,
			place.Primary.Name, zone, place.Primary.Address, cmp.Or(followers, " none"), down)
	})
}
