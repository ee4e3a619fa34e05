package client

import (
	"context"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi/errcode"
)

// labelledNode is a node whose ring lists node0:1 and node1:1.
type labelledNode struct {
	label             atomic.Value
	accepted, refused atomic.Int32
}

func serveLabelled(network *PipeNetwork, label string) *labelledNode {
	n := new(labelledNode)
	n.label.Store(label)
	network.Serve(n)
	return n
}

func (n *labelledNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	own := n.label.Load().(string)
	if sent := r.Header.Get(labelHeader); sent != "" && own != "" && sent != own {
		n.refused.Add(1)
		w.WriteHeader(http.StatusMisdirectedRequest)
		return
	}

	w.Header().Set(labelHeader, own)
	w.Header().Set(clusterHeader, "c1")
	switch r.URL.Path {
	case ringPath, statusPath:
		io.WriteString(w, `{"cluster":"c1","peers":[{"address":"node0:1"},{"address":"node1:1"}]}`)
	case "/db":
		n.accepted.Add(1)
		w.WriteHeader(http.StatusServiceUnavailable)
	}
}

func TestLongOperationIsRejectedByNodeWithAnotherLabel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := NewPipeNetwork(t)
		serveLabelled(network, "drill")
		production := serveLabelled(network, "production")
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		forked, err := network.Client("node0:1").session().discover(ctx)
		if err != nil {
			t.Fatal(err)
		}

		err = forked.longRetrier().run(ctx, func(ctx context.Context, node *attempt) error {
			_, _, err := node.fetch(ctx, call{method: http.MethodPost, path: "/db"})
			return err
		})

		if production.accepted.Load() > 0 || production.refused.Load() == 0 {
			t.Errorf("production has accepted %d requests, and refused %d: %v", production.accepted.Load(), production.refused.Load(), err)
		}
	})
}

func TestClientAdoptsChangedClusterLabelOfSeedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := NewPipeNetwork(t)
		given := serveLabelled(network, "old")
		serveLabelled(network, "new")
		c := network.Client("node0:1")

		for _, label := range []string{"old", "", "old", "new"} {
			given.label.Store(label)
			if _, err := c.Status(t.Context()); err != nil {
				t.Fatal(err)
			}

			err := c.Direct("node1:1").Ready(t.Context())
			if hasCode(err, errcode.WrongCluster) != (label == "old") {
				t.Errorf("from a node with the label %q: got %v", label, err)
			}
		}
	})
}
