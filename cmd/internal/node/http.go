package node

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"

	"pipelinedht/httpapi"
	"pipelinedht/partition"
	"pipelinedht/partition/kv"
	"pipelinedht/transport"
)

// newHTTPServer puts the service layer on top of the node's table, and HTTP on top of that. A second protocol would
// share the service.
func (n *Node) newHTTPServer() *httpapi.Server {
	service := kv.New(kv.Config{
		Table:   n.table,
		Cluster: heldCluster{n},
		Access:  n.security.access,
		Limits:  n.memory.ForClients(n.cfg.Limits, n.log),
	})
	return httpapi.New(httpapi.Config{
		Name:         n.cfg.Name,
		Service:      service,
		Cluster:      heldCluster{n},
		Peer:         http.HandlerFunc(n.servePeer),
		BrowserHosts: n.browserHosts(),
		AllowOrigins: n.cfg.AllowOrigins,
		Pauses:       n.watchPauses(),
		Registry:     newRegistry(n),
		Logger:       n.log,
	})
}

// The server finds the optional operations by type assertion, so a missing one would go unnoticed.
var _ interface {
	httpapi.Configurer
	httpapi.LeaveCanceler
} = heldCluster{}

// sampled rate-limits a logger, for lines that anyone who reaches the port can cause.
func sampled(log *slog.Logger) *slog.Logger { return httpapi.Sparse(log) }

// servePeer passes a connection from another node to the membership that it names. Join RPCs go to the current one.
func (n *Node) servePeer(w http.ResponseWriter, r *http.Request) {
	target, from := n.security.credentials.Target(r)
	mbr := n.memberships.byID(target)
	if mbr == nil {
		otherLabel := transport.CheckLabel(n.cfg.ClusterLabel, r)
		if otherLabel != nil { // another deployment must not hold up a bootstrap
			otherLabel.Answer(w)
			return
		}
		n.discovery.recordCaller(from.Address, false)
		refusal := transport.Refusal{Status: http.StatusMisdirectedRequest, Reason: fmt.Sprintf("node %s is not here (any more)", target)}
		refusal.Answer(w)
		return
	}
	mbr.ServeHTTP(w, r)
}

// heldCluster is the node as httpapi.Cluster. During the hold (see rejoin.go) its methods wait, like requests for
// keys. Otherwise they would describe the node's own empty cluster, which may never serve.
type heldCluster struct{ *Node }

// Serving returns nil during the hold, because requests are accepted.
func (c heldCluster) Serving() error {
	if c.discovery.isHolding() && c.gate.closedReason() == "" {
		return nil
	}
	return c.Node.Serving()
}

func (c heldCluster) Ready() error {
	<-c.discovery.hold.Done()
	return c.Node.Ready()
}

func (c heldCluster) Ring() *partition.Map {
	if c.discovery.isHolding() { // cheaper than the receive, and this is on the request path
		<-c.discovery.hold.Done()
	}
	return c.servedRing()
}

func (c heldCluster) AwaitRing(ctx context.Context) (*partition.Map, error) {
	if err := c.discovery.awaitHold(ctx); err != nil {
		return nil, err
	}
	return c.Node.AwaitRing(ctx)
}

func (c heldCluster) Status(ctx context.Context, mayRead func(key string) bool) any {
	_ = c.discovery.awaitHold(ctx) // if ctx is done first, the status says why the node is not ready
	return c.Node.Status(ctx, mayRead)
}
