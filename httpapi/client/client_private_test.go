package client

import (
	"testing"

	"pipelinedht/httpapi/client/private"
	"pipelinedht/httpapi/frame"
)

func TestClientDistinguishesNodeFromProxyByMultiplexingHandshake(t *testing.T) {
	for name, c := range map[string]struct {
		isOld bool
		reply string
		want  bool
	}{
		"a node":                             {reply: frame.Preface, want: true},
		"no announcement":                    {reply: frame.Preface, isOld: true},
		"a proxy that forwards the question": {reply: "HTTP/1.1 400 Bad Request\r\n\r\n"},
	} {
		withMuxNode(t, func(t *testing.T, n *muxNode) {
			n.isOld = c.isOld
			n.reply = c.reply

			got := private.Of(n.client).ReachesNode(t.Context())

			if got != c.want {
				t.Errorf("%s: got %v, want %v", name, got, c.want)
			}
		})
	}
}
