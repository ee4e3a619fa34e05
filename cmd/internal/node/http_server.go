package node

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"

	"pipelinedht/httpapi"
	"pipelinedht/partition"
	"pipelinedht/partition/kv"
	"pipelinedht/transport"
)

// newHTTPServer creates the protocol-independent kv.Service, and the HTTP server on top of it.
func (n *Node) newHTTPServer() *httpapi.Server {
	n.service = kv.New(kv.Config{
		Table:   n.table,
		Cluster: heldCluster{n},
		Retired: n.retiredErr,
		Access:  n.security.Access,
		Limits:  n.clients.Limits,
		Scale:   n.clients.Scale,

		BatchBytes: n.cfg.ChargeBytes,

		AccessLog: n.cfg.AccessLog,
		Logger:    n.log,
	})

	return httpapi.New(httpapi.Config{
		Name:         n.cfg.Name,
		ClusterLabel: n.cfg.ClusterLabel,
		InMemory:     n.cfg.DataDir == "",
		Service:      n.service,
		Cluster:      heldCluster{n},
		Peer:         http.HandlerFunc(n.servePeer),
		Profiles:     n.cfg.Profiles,
		BrowserHosts: n.browserHosts(),
		AllowOrigins: n.cfg.AllowOrigins,
		Pauses:       n.watchPauses(),
		Sickness:     func() string { return n.membership().Sickness().Own.SlowComponent() },
		Registry:     newRegistry(n),
		Logger:       n.log,
	})
}

// servePeer passes a connection from another node to the membership that it names. Join RPCs go to the current
// membership.
func (n *Node) servePeer(w http.ResponseWriter, r *http.Request) {
	target, from := n.security.Credentials.Target(r)
	mbr := n.memberships.byID(target)
	if mbr == nil {
		otherLabel := transport.CheckLabel(n.cfg.ClusterLabel, r)
		if otherLabel != nil { // another deployment must not hold up a bootstrap
			otherLabel.Answer(w)
			return
		}

		n.discovery.recordCaller(from.Address, false)
		refusal := transport.Refusal{Status: http.StatusMisdirectedRequest, Reason: fmt.Sprintf("node %s does not run at this address", target)}
		refusal.Answer(w)
		return
	}

	mbr.ServeHTTP(w, r)
}

// heldCluster implements httpapi.Cluster. While a node that started empty waits for its former cluster (discovery_rejoin.go), the
// methods block, as key requests do. Otherwise they would describe the node's own empty cluster, which may never serve.
type heldCluster struct{ *Node }

// Serving returns nil while requests are held for a rejoin, because they are delayed, not rejected.
func (c heldCluster) Serving() error {
	if l := c.life(); l.is(phaseRunning) && l.is(searchListening) {
		return nil
	}
	return c.Node.Serving()
}

func (c heldCluster) Ready() error {
	_ = c.gate.awaitListening(context.Background())
	return c.Node.Ready()
}

func (c heldCluster) Ring() *partition.Map {
	_ = c.gate.awaitListening(context.Background())
	return c.servedRing()
}

func (c heldCluster) AwaitRing(ctx context.Context) (*partition.Map, error) {
	if err := c.gate.awaitListening(ctx); err != nil {
		return nil, err
	}
	return c.Node.AwaitRing(ctx)
}

func (c heldCluster) Status(ctx context.Context, mayRead func(key string) bool) any {
	_ = c.gate.awaitListening(ctx) // if ctx is done first, the status says why the node is not ready
	return c.Node.Status(ctx, mayRead)
}

// browserHosts returns the host names that browsers may use for this node, besides the peers' names in servedRing. It
// includes the node's own host, so that the console works while there is no partition map.
func (n *Node) browserHosts() []string {
	host, _, _ := net.SplitHostPort(n.port.address)
	return append(slices.Clone(n.cfg.BrowserHosts), host)
}
