package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi"
	"pipelinedht/httpapi/client"
)

// expireCommand changes only the TTL. dht put --ttl would rewrite the value, and could overwrite a concurrent
// write.
func expireCommand(p *program) *cobra.Command {
	return newKeyFlags(false).keyCommand(p, &cobra.Command{
		Use:   "expire KEY TIME",
		Short: "Set or remove the TTL of a key",
		Example: `dht expire session/7 30m
dht expire session/7 none               # no expiry`,
		Args: operands(2, 2),
	}, func(ctx context.Context, c *client.Client, key string, rest []string) error {
		ttl, err := httpapi.ParseTTL(rest[0])
		if rest[0] == "none" {
			ttl, err = 0, nil
		}
		if err != nil {
			return fmt.Errorf("%w: %q is not a TTL: give one such as 30s, 15m, 24h or 7d, up to 100 years, or none", errUsage, truncate(rest[0]))
		}
		if err = c.Renew(ctx, key, ttl, client.Condition{}); errors.Is(err, client.ErrCondition) {
			return p.reportMissing(key, "keys")
		}
		return err
	})
}
