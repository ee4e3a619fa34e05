package client

import (
	"context"
	"net/http"

	"pipelinedht/httpapi/client/private"
	"pipelinedht/httpapi/frame"
)

// privateClient implements private.Client.
type privateClient struct{ *Client }

func init() {
	private.Of = func(c any) private.Client { return privateClient{c.(*Client)} }
}

// ReachesNode implements private.Client. It tries to open a multiplexed connection, which cannot pass through an HTTP
// proxy. The node's offer of multiplexing alone proves nothing, because HAProxy forwards the header that asks for it.
func (c privateClient) ReachesNode(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()

	ask := call{method: http.MethodGet, path: "/healthz", header: http.Header{"Connection": {frame.Option}}}
	resp, err := c.session().open(ctx, ask)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	if resp.Header[frame.Announcement] == nil {
		return false
	}

	mux, err := dialMux(ctx, c.cluster.pool.transports().main, resp.Request.URL)
	if err != nil {
		return false
	}
	mux.retire()
	return true
}

// DialWith implements private.Client.
func (c privateClient) DialWith(dial dialFunc) {
	c.cluster.pool.transport.DialContext = c.cluster.pool.counted(dial)
}
