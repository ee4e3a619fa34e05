package cluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/internal/english"
	"pipelinedht/httpapi/client"
)

// Ring builds dht ring, a hidden command that dht status and dht where have replaced. Its output must not change,
// because scripts written for earlier releases parse it.
func Ring(p *cli.Program) *cobra.Command {
	flags := cli.NewFlagGroup("Flags")
	key := flags.String("key", "", "`KEY` show the replicas of this key instead")
	asJSON := flags.Bool("json", false, "print JSON")

	return p.ClientCommand(&cobra.Command{
		Use:    "ring",
		Short:  "Show the partition map; see also dht status and dht where",
		Args:   cli.Operands(0, 0),
		Hidden: true,
	}, cli.ClusterScope, cli.DefaultTimeout, func(ctx context.Context, c *client.Client, _ []string) error {
		if *key != "" {
			place, err := c.Place(ctx, *key)
			switch {
			case err != nil:
				return err
			case *asJSON:
				return p.PrintJSON(place)
			}
			return printPlace(p.Stdout, place)
		}

		ring, err := c.Ring(ctx)
		switch {
		case err != nil:
			return err
		case *asJSON:
			return p.PrintJSON(ring)
		}
		return printRing(p.Stdout, ring)
	}, flags)
}

func printPlace(out io.Writer, place *client.Place) error {
	names := func(peers []client.Peer) string {
		var all []string
		for _, peer := range peers {
			all = append(all, peer.Name)
		}
		return strings.Join(all, " ")
	}
	_, err := fmt.Fprintf(out, "partition %d (ring version %d)\nprimary %s (%s)\nin sync %s\ntarget %s\n",
		place.Partition, place.Version, place.Primary.Name, place.Primary.Address, names(place.InSync), names(place.Target))
	return err
}

func printRing(out io.Writer, ring *client.Ring) error {
	down := make(map[string]string) // node ID to name
	for _, peer := range ring.Peers {
		if peer.Away() {
			down[peer.ID] = peer.Name
		}
	}

	primaries := make(map[string]int)
	replicas := make(map[string]int)
	targets := make(map[string]int)
	var moving, unavailable int
	var needed []string // the down nodes that hold the unavailable partitions
	for _, row := range ring.Table {
		primaries[row.Primary]++
		var names []string
		for _, id := range row.InSync {
			replicas[id]++
			if down[id] != "" {
				names = append(names, down[id])
			}
		}
		for _, id := range row.Target {
			targets[id]++
		}

		if !row.Settled() {
			moving++
		}
		if len(names) == len(row.InSync) {
			unavailable++
			needed = append(needed, names...)
		}
	}

	fmt.Fprintf(out, "cluster %s, ring version %d, %d partitions in %d copies, %d of them on the move\n",
		ring.Cluster, ring.Version, ring.Settings.Partitions, ring.Settings.Replicas, moving)

	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "PEER\tADDRESS\tSTATE\tPRIMARY\tCOPIES\tTARGET\tID")
	slices.SortFunc(ring.Peers, func(a, b client.Peer) int { return cmp.Compare(a.Name, b.Name) })
	for _, peer := range ring.Peers {
		state := peer.State
		if peer.Silent {
			state += ", silent"
		}
		if peer.Importing {
			state += ", importing"
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%d\t%d\t%d\t%s\n", peer.Name, peer.Address, state,
			primaries[peer.ID], replicas[peer.ID], targets[peer.ID], peer.ID)
	}

	err := table.Flush()
	if err == nil && unavailable > 0 {
		slices.Sort(needed)
		_, err = fmt.Fprintf(out, "%s cannot be served: only %s has them; start it again, or see dht forget\n",
			english.Count(unavailable, "partition", "partitions"), strings.Join(slices.Compact(needed), " or "))
	}
	return err
}
