package keys

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi"
	"pipelinedht/httpapi/client"
)

// Expire builds dht expire, which changes only the TTL. dht put --ttl would rewrite the value, and could overwrite a
// concurrent write.
func Expire(p *cli.Program) *cobra.Command {
	return newKeyFlags(false).keyCommand(p, &cobra.Command{
		Use:   "expire KEY TIME",
		Short: "Set or remove the TTL of a key",
		Example: `dht expire session/7 30m
dht expire session/7 none               # no expiry`,
		Args: cli.Operands(2, 2),
	}, func(ctx context.Context, c *client.Client, key string, rest []string) error {
		ttl, err := httpapi.ParseTTL(rest[0])
		if rest[0] == "none" {
			ttl, err = 0, nil
		}
		if errors.Is(err, httpapi.ErrUnixTime) {
			return fmt.Errorf("%w: %s: %w", cli.ErrUsage, rest[0], err)
		}
		if err != nil {
			return fmt.Errorf("%w: %q is not a TTL: give one such as 30s, 15m, 24h or 7d, up to 100 years, or none", cli.ErrUsage, cli.Truncate(rest[0]))
		}

		if err = c.Renew(ctx, key, ttl, client.Condition{}); errors.Is(err, client.ErrCondition) {
			return reportMissing(p, key, "keys")
		}
		return err
	})
}
