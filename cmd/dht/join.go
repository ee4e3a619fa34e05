package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/httpapi"
	"pipelinedht/httpapi/client"
)

func joinCommand(p *program) *cobra.Command {
	flags := newFlagGroup("Flags")
	outFormat := flags.outputFlag()
	return p.clientCommand(&cobra.Command{
		Use:   "join HOST:PORT...",
		Short: "Move a node into another cluster",
		Long: `Make the node at --addr join the cluster of the first peer that responds. The node leaves its current cluster, and
its keys are merged into the new one. The command returns when rebalancing is done.`,
		Example: `dht join --addr localhost:9877 localhost:9876`,
		Args:    operands(1, -1),
	}, 0, func(ctx context.Context, c *client.Client, peers []string) error {
		for i, entry := range peers {
			contact, err := parseJoinContact(entry)
			if err != nil {
				return fmt.Errorf("%w: %w", errUsage, err)
			}
			peers[i] = cmp.Or(contact.Name, "peer") + ":" + contact.Address // any name will do: the node looks up the real one
		}
		p.noticef("waiting until rebalancing is done")
		report, err := c.Join(ctx, peers)
		switch {
		case err != nil:
			return err
		case *outFormat == outputJSON:
			return p.printJSON(report)
		case report.AlreadyMember:
			fmt.Fprintln(p.stdout, "the node is a member of that cluster already")
		case report.Imported+report.Lost+report.Replaced == 0:
			fmt.Fprintln(p.stdout, "joined")
		default:
			fmt.Fprintf(p.stdout, "joined; keys imported: %d; not imported, as the cluster has a later write: %d; "+
				"older values of the cluster that were replaced: %d\n", report.Imported, report.Lost, report.Replaced)
		}
		if report.Waiting > 0 {
			fmt.Fprintf(p.stdout, "%s unavailable: all in-sync replicas are down: restart those nodes, or see dht forget --help\n",
				english.Count(report.Waiting, "partition is", "partitions are"))
		}
		return nil
	}, flags)
}

// parseJoinContact parses an entry of --join or an operand of dht join: host:port or name:host:port.
func parseJoinContact(entry string) (httpapi.Contact, error) {
	if err := httpapi.CheckAddress(entry); err == nil {
		return httpapi.Contact{Address: entry}, nil
	}
	contacts, err := httpapi.ParseContacts(entry)
	if err != nil || len(contacts) != 1 {
		if mayHoldToken(entry) {
			return httpapi.Contact{}, errTokenInAddress
		}
		return httpapi.Contact{}, fmt.Errorf("%q is not host:port", strings.ToValidUTF8(entry, "?"))
	}
	return contacts[0], nil
}
