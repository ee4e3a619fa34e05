package client

import (
	"context"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
)

// Peers returns the names of all peers: first the node's own, then the others, sorted.
func (c *Client) Peers(ctx context.Context) ([]string, error) {
	return readJSON[[]string](ctx, c.session(), call{path: "/dht/peers"})
}

// JoinReport is the result of Join. A joining node imports its own keys into the cluster, and the later write wins.
type JoinReport struct {
	AlreadyMember bool `json:"already_member"` // a contact was already a peer, so nothing changed
	Imported      int  `json:"imported"`       // keys that the node brought into the cluster
	Replaced      int  `json:"replaced"`       // cluster values superseded by a later write or delete on the node
	Lost          int  `json:"lost"`           // keys of the node superseded by a later write in the cluster
	Waiting       int  `json:"waiting"`        // partitions whose data is only on peers that are down

	// Damaged counts the ranges of keys that the node could not read from its disk. Only a backup has those keys now.
	Damaged int `json:"damaged,omitempty"`
}

// Join makes the node join the cluster of the first usable contact. Contacts have the form name:host:port. Join
// returns when all data is in place, however long that takes. If the node and the cluster have both written a key, Join
// fails and changes nothing, unless the node is a scratch node (in memory, on localhost, without --join).
func (c *Client) Join(ctx context.Context, contacts []string) (JoinReport, error) {
	return c.join(ctx, contacts, "")
}

// JoinLosingData is like Join, but keeps only the later write of each key that both sides have written.
func (c *Client) JoinLosingData(ctx context.Context, contacts []string) (JoinReport, error) {
	return c.join(ctx, contacts, "lose-data=true")
}

func (c *Client) join(ctx context.Context, contacts []string, query string) (JoinReport, error) {
	body := []byte(strings.Join(contacts, "\r\n"))
	_, h, err := c.session().fetch(ctx, call{method: http.MethodPost, path: "/dht/join", query: query, body: body})
	if err != nil {
		return JoinReport{}, err
	}
	return JoinReport{
		AlreadyMember: h.Get("DHT-Already-Member") == "true",
		Imported:      headerInt(h, "DHT-Imported"),
		Replaced:      headerInt(h, "DHT-Import-Replaced"),
		Lost:          headerInt(h, "DHT-Import-Lost"),
		Waiting:       headerInt(h, "DHT-Partitions-Waiting"),
		Damaged:       headerInt(h, "DHT-Import-Damaged"),
	}, nil
}

// Leave decommissions the node. It returns when the other nodes have all its data and the node has left the cluster,
// however long that takes.
func (c *Client) Leave(ctx context.Context) error {
	_, _, err := c.session().fetch(ctx, call{method: http.MethodPost, path: "/dht/leave"})
	return err
}

// StandAlone is Leave for a node that will be used on its own: unlike after Leave, the node is then ready. It also
// works on a node that has already left.
func (c *Client) StandAlone(ctx context.Context) error {
	_, _, err := c.session().fetch(ctx, call{method: http.MethodPost, path: "/dht/leave", query: "alone=true"})
	return err
}

// CancelLeave aborts the node's leave in progress, and makes it a full member again. The pending Leave returns an
// error.
func (c *Client) CancelLeave(ctx context.Context) error {
	_, _, err := c.session().fetch(ctx, call{method: http.MethodDelete, path: "/dht/leave"})
	return err
}

// ForgetReport is the result of Forget.
type ForgetReport struct {
	Lost int  `json:"lost"` // partitions whose data is lost
	Gone bool `json:"gone"` // the peer is removed; if false, it will be once its replicas have moved
	// RolledBack counts the partitions that continue from an older replica, and may lack the latest writes.
	RolledBack int `json:"rolled_back"`
	// Shortfall estimates how many more bytes of free space the remaining nodes need to rebuild the peer's replicas.
	// The repair waits for that space.
	Shortfall int64 `json:"shortfall,omitempty"`
}

// Forget removes a permanently failed peer, given by name or ID, from the node's cluster. With loseData it does so
// even if the peer has the only replica of some data, which is then lost.
func (c *Client) Forget(ctx context.Context, name string, loseData bool) (ForgetReport, error) {
	request := call{method: http.MethodPost, path: "/dht/forget", body: []byte(name)}
	if loseData {
		request.query = "lose-data=true"
	}

	_, h, err := c.session().fetch(ctx, request)
	if err != nil {
		return ForgetReport{}, err
	}

	shortfall, _ := strconv.ParseInt(h.Get("DHT-Shortfall"), 10, 64) // absent if nothing is lacking
	return ForgetReport{
		Shortfall: shortfall,
		Lost:      headerInt(h, "DHT-Partitions-Lost"), RolledBack: headerInt(h, "DHT-Partitions-Rolled-Back"), Gone: h.Get("DHT-Peer-Gone") == "true",
	}, nil
}

// Recovery previews Recover. It returns, as JSON, what the node would keep of a cluster that has lost its quorum
// for good.
func (c *Client) Recovery(ctx context.Context) (json.RawMessage, error) {
	return readJSON[json.RawMessage](ctx, c.session(), call{path: "/dht/recover"})
}

// Recover makes the node abandon a cluster that has lost its quorum for good. It returns when the node is on its
// own. This can lose writes; see Recovery.
func (c *Client) Recover(ctx context.Context) error {
	_, _, err := c.session().fetch(ctx, call{method: http.MethodPost, path: "/dht/recover"})
	return err
}

// AcceptLoss makes a recovered cluster stop waiting for further survivors. It then serves the partitions that no
// survivor has brought, although their keys are missing or stale.
func (c *Client) AcceptLoss(ctx context.Context) error {
	_, _, err := c.session().fetch(ctx, call{method: http.MethodPost, path: "/dht/recover", query: "lose-data=true"})
	return err
}
