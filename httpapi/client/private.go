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
	ctx, ask.abort = context.WithCancelCause(ctx)
	var resp *http.Response
	err := c.newRetrier(&ask, c.policyFor(&ask)).run(ctx, func(node *Client) (err error) {
		resp, err = node.do(ctx, ask)
		return err
	})
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	if resp.Header[frame.Announcement] == nil {
		return false
	}

	shared, err := dialShared(ctx, c.http.Transport.(*http.Transport), resp.Request.URL)
	if err != nil {
		return false
	}
	shared.retire()
	return true
}
