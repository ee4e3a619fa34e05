package main

import (
	"context"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi/client"
)

func exportCommand(p *program) *cobra.Command {
	var encoded encodedFlag
	f := newFlagGroup("Flags")
	prefixFlag := f.prefixFlag(prefixOperandUsage)
	encoded.addTo(f, "PREFIX")
	return p.clientCommand(&cobra.Command{
		Use:   "export [PREFIX]",
		Short: "Print all keys with their values, for dht import",
		Long: `Print the keys that start with PREFIX, or all keys of the cluster. Each line is a JSON object with a key, its
value, its media type and its remaining TTL. If a key changes meanwhile, you get either the old
or the new value.

To save a whole cluster, use dht backup. It is smaller, and keeps versions.`,
		Example: `dht export --prefix users/ > users.ndjson
dht import users.ndjson --addr other:9876`,
		Args: prefixFlag.insteadOf("PREFIX", operands(0, 1)),
	}, 0, func(ctx context.Context, c *client.Client, args []string) error {
		prefix, err := prefixFlag.decode(args, encoded)
		if err != nil {
			return err
		}
		return p.list(ctx, c, listing{command: "export", prefix: prefix, values: true, format: outputJSON})
	}, f)
}
