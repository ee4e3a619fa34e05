package client

import (
	"context"
	"errors"
	"net/http"

	"pipelinedht/httpapi/errcode"
)

// A node that closes an idle connection first sends a dismissal: a response for the request that may be on its way, and
// that it will not execute. The status is 408, which net/http drops in silence if there is no such request.

// userAgent tells a node that this client understands a dismissal.
const userAgent = "dht-go"

var errDismissed = errors.New("the node has closed the connection")

func isDismissal(resp *http.Response) bool {
	return resp.StatusCode == http.StatusRequestTimeout && resp.Header.Get(errcode.Header) == errcode.Unavailable
}

// resendDismissed sends a request again, as net/http would after a reused connection has broken. Each dismissal uses up
// an idle connection, which limits their number.
func (c *Client) resendDismissed(ctx context.Context, call call) (*http.Response, error) {
	call.dismissals++
	mayHaveArrived := call.idempotencyKey != "" // a proxy may have sent such a write to another node before
	if mayHaveArrived || call.dismissals > idleConnections {
		return nil, call.fail(errDismissed, mayHaveArrived)
	}
	return c.do(ctx, call)
}
