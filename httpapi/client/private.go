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

// ReachesNode implements private.Client. It tries a shared connection, which no HTTP proxy carries. The announcement
// alone proves nothing, because HAProxy forwards the question.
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

	shared, err := dialShared(ctx, c.cluster.pool.transport, resp.Request.URL)
	if err != nil {
		return false
	}
	shared.retire()
	return true
}

// DialWith implements private.Client.
func (c privateClient) DialWith(dial dialFunc) {
	c.cluster.pool.transport.DialContext = c.cluster.pool.counted(dial)
}
