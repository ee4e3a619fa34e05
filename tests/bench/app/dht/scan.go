//go:build !release

package main

import (
	"context"

	"pipelinedht/httpapi/client"
)

// Scan is left out of the build with the last release, since 0.18.0 has no Limit.
func (c dhtClient) Scan(ctx context.Context, after, _ string, limit int) ([][]byte, error) {
	return c.list(ctx, client.Listing{After: after, Limit: limit, Values: true})
}
