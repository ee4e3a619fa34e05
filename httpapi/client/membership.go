package client

import (
	"context"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
)

// Peers returns the names of all peers. The node's own name is the first, and the others are sorted.
func (c *Client) Peers(ctx context.Context) ([]string, error) {
	return readJSON[[]string](ctx, c, "/dht/peers", "")
}

// JoinReport says what a join did.
type JoinReport struct {
	AlreadyMember bool `json:"already_member"` // a contact was a peer already, and nothing changed
	Imported      int  `json:"imported"`       // keys that the node brought and that are in the cluster now
	Replaced      int  `json:"replaced"`       // cluster values with a later write or delete on the node
	Lost          int  `json:"lost"`           // keys of the node with a later write in the cluster
	Waiting       int  `json:"waiting"`        // partitions without any peer that is up and has their data
}

// Join makes the node join the cluster of the first usable contact. Contacts are name:host:port. It returns
// when all data is in place, however long that takes.
func (c *Client) Join(ctx context.Context, contacts []string) (JoinReport, error) {
	_, h, err := c.fetch(ctx, call{method: http.MethodPost, path: "/dht/join", body: []byte(strings.Join(contacts, "\r\n"))})
	if err != nil {
		return JoinReport{}, err
	}
	return JoinReport{
		AlreadyMember: h.Get("DHT-Already-Member") == "true",
		Imported:      headerInt(h, "DHT-Imported"),
		Replaced:      headerInt(h, "DHT-Import-Replaced"),
		Lost:          headerInt(h, "DHT-Import-Lost"),
		Waiting:       headerInt(h, "DHT-Partitions-Waiting"),
	}, nil
}

// Leave makes the node leave its cluster. It returns when the others have all data and the node stands alone,
// however long that takes.
func (c *Client) Leave(ctx context.Context) error {
	_, _, err := c.fetch(ctx, call{method: http.MethodPost, path: "/dht/leave"})
	return err
}

// StandAlone is like Leave, but for a node that will be used alone. So the node is ready afterwards. The node
// may have left its cluster before.
func (c *Client) StandAlone(ctx context.Context) error {
	_, _, err := c.fetch(ctx, call{method: http.MethodPost, path: "/dht/leave", query: "alone=true"})
	return err
}

// CancelLeave takes back the leave that is under way at the node, which is then a full member again. The Leave
// that waits for it returns an error.
func (c *Client) CancelLeave(ctx context.Context) error {
	_, _, err := c.fetch(ctx, call{method: http.MethodDelete, path: "/dht/leave"})
	return explainOlderRelease(err)
}

// ForgetReport is the result of Forget.
type ForgetReport struct {
	Lost int  `json:"lost"` // partitions whose data is lost
	Gone bool `json:"gone"` // it is removed; otherwise it is removed when its copies are on other nodes
	// RolledBack counts the partitions that continue from an older replica, and may lack the latest writes.
	RolledBack int `json:"rolled_back"`
	// Shortfall estimates the bytes that the remaining nodes lack for the peer's replicas. Their repair waits
	// for that space.
	Shortfall int64 `json:"shortfall,omitempty"`
}

// Forget removes a peer that is gone for good from the node's cluster, by name or id. With loseData it does
// so even if only that peer has some data, which is then lost.
func (c *Client) Forget(ctx context.Context, name string, loseData bool) (ForgetReport, error) {
	request := call{method: http.MethodPost, path: "/dht/forget", body: []byte(name)}
	if loseData {
		request.query = "lose-data=true"
	}
	_, h, err := c.fetch(ctx, request)
	if err != nil {
		return ForgetReport{}, err
	}
	shortfall, _ := strconv.ParseInt(h.Get("DHT-Shortfall"), 10, 64) // older releases do not send it
	return ForgetReport{
		Shortfall: shortfall,
		Lost:      headerInt(h, "DHT-Partitions-Lost"), RolledBack: headerInt(h, "DHT-Partitions-Rolled-Back"), Gone: h.Get("DHT-Peer-Gone") == "true",
	}, nil
}

// Recovery returns, as JSON, what the node would keep of a cluster that has lost its majority for ever.
func (c *Client) Recovery(ctx context.Context) (json.RawMessage, error) {
	return readJSON[json.RawMessage](ctx, c, "/dht/recover", "")
}

// Recover makes the node give that cluster up. It returns when the node stands alone.
func (c *Client) Recover(ctx context.Context) error {
	_, _, err := c.fetch(ctx, call{method: http.MethodPost, path: "/dht/recover"})
	return err
}
