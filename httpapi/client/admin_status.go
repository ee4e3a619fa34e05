package client

import (
	"context"
	"encoding/json"
	"net/http"
)

const statusPath = "/dht/status"

// Ready returns nil if the node is ready for clients (GET /readyz), and otherwise the reason.
func (c *Client) Ready(ctx context.Context) error {
	_, _, err := c.session().fetch(ctx, call{method: http.MethodGet, path: readyPath, statusOnly: true})
	return err
}

// Status returns the status of the node, as JSON.
func (c *Client) Status(ctx context.Context) (json.RawMessage, error) {
	return readJSON[json.RawMessage](ctx, c.session(), call{path: statusPath})
}
