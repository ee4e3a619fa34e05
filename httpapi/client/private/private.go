// Package private gives the command line the methods of the Go client that only it needs. So they have the client's
// credentials and failover, and stay out of its released API.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
package private

import (
	"context"
	"net"
	"net/url"

	"pipelinedht/httpapi/record/sizes"
)

// Client has the private methods of a *client.Client.
type Client interface {
	// Sizes requests a report, and passes the totals so far to progress. A retry starts from the first key.
	Sizes(ctx context.Context, query url.Values, progress func(sizes.Size)) (sizes.Report, error)
	// ReachesNode reports whether a node confirms that no HTTP proxy is in between. Nodes up to 0.15.0 never do.
	ReachesNode(ctx context.Context) bool
	// ReloadTLS reads the files of DHT_CA, DHT_CERT and DHT_KEY again. If they have changed and are valid, the Client starts
	// afresh with them. It must have no call in flight. Its copies stay as they are.
	ReloadTLS()
	// DialWith replaces the network, for a simulation. Call it before the first request.
	DialWith(dial func(ctx context.Context, network, address string) (net.Conn, error))
}

// Of returns the private methods of a *client.Client. Package client sets it.
var Of func(client any) Client
