package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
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
		Imported:      count(h, "DHT-Imported"),
		Replaced:      count(h, "DHT-Import-Replaced"),
		Lost:          count(h, "DHT-Import-Lost"),
		Waiting:       count(h, "DHT-Partitions-Waiting"),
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

// explainOlderRelease replaces the text of a node that does not know a route or method yet. Its own advice
// would mislead: for DELETE /dht/leave it recommends the methods that leave.
func explainOlderRelease(err error) error {
	refusal, ok := errors.AsType[*Error](err)
	// A proxy may send the same statuses, so the text decides.
	if ok && (strings.HasPrefix(refusal.Detail, "there is no /dht/") || strings.HasPrefix(refusal.Detail, "DELETE is not ")) {
		refusal.Detail = "this node has an older release, which cannot do this: upgrade it first"
	}
	return err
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
		Lost:      count(h, "DHT-Partitions-Lost"), RolledBack: count(h, "DHT-Partitions-Rolled-Back"), Gone: h.Get("DHT-Peer-Gone") == "true",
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

// Ready returns nil if the node is ready for clients, and otherwise the reason.
func (c *Client) Ready(ctx context.Context) error {
	_, _, err := c.fetch(ctx, call{method: http.MethodGet, path: "/readyz"})
	return err
}

// Status returns the status of the node, as JSON.
func (c *Client) Status(ctx context.Context) (json.RawMessage, error) {
	return readJSON[json.RawMessage](ctx, c, "/dht/status", "")
}

// Ring is the map that a node uses. It has the peers, and which of them have which partition.
type Ring struct {
	Cluster  string `json:"cluster"`
	Version  uint64 `json:"version"` // counts the changes of the map
	Settings struct {
		Name       string `json:"name"` // of the cluster; often none
		Partitions int    `json:"partitions"`
		Replicas   int    `json:"replicas"` // wanted number of copies of each partition
		Hash       string `json:"hash"`
	} `json:"settings"`
	Peers []Peer `json:"peers"`
	Table []Row  `json:"table"` // indexed by partition
}

// Peer is a node in the map.
type Peer struct {
	ID        string `json:"id"`
	Name      string `json:"name"`
	Address   string `json:"address"`
	Zone      string `json:"zone,omitempty"`
	State     string `json:"state"`  // active, down, replaced or leaving
	Silent    bool   `json:"silent"` // the peer is leaving, and the others get no messages from it
	Importing bool   `json:"importing"`
}

// Away reports whether the peer serves nothing at present.
func (p *Peer) Away() bool { return p.State == "down" || p.State == "replaced" || p.Silent }

// Row is one partition in the table; copies are ids of peers.
type Row struct {
	Epoch   uint64   `json:"epoch"`
	Term    uint64   `json:"term"`
	Primary string   `json:"primary"`
	InSync  []string `json:"in_sync"`
	Target  []string `json:"target"` // preferred primary first
}

// Settled reports whether all copies are at their target, and the preferred primary is the primary.
func (r *Row) Settled() bool {
	return len(r.Target) > 0 && r.Primary == r.Target[0] && len(r.InSync) == len(r.Target) &&
		!slices.ContainsFunc(r.Target, func(id string) bool { return !slices.Contains(r.InSync, id) })
}

// Ring returns the map that the node uses.
func (c *Client) Ring(ctx context.Context) (*Ring, error) {
	return readJSON[*Ring](ctx, c, "/dht/ring", "")
}

// Place says where one key is stored.
type Place struct {
	Version   uint64 `json:"version"` // of the map
	Partition int    `json:"partition"`
	Epoch     uint64 `json:"epoch"`
	Term      uint64 `json:"term"`
	Primary   Peer   `json:"primary"`
	InSync    []Peer `json:"in_sync"`
	Target    []Peer `json:"target"` // preferred primary first
}

// Place returns where key is stored, or would be.
func (c *Client) Place(ctx context.Context, key string) (*Place, error) {
	return readJSON[*Place](ctx, c, "/dht/ring", url.Values{"key": {key}}.Encode())
}

// count reads a number from a header; 0 if there is none.
func count(h http.Header, name string) int {
	n, err := strconv.Atoi(h.Get(name))
	if err != nil {
		return 0
	}
	return n
}

// nodesInTurn is a Client for requests that may take longer than a node runs. If one node fails, the next one
// goes on, also at addresses that New did not get.
type nodesInTurn struct {
	*Client
	try           // begun at the first failure since a node has answered
	leftOut bool  // there are more nodes, but the token could be read on the way there
	known   bool  // the addresses are up to date, because no node has failed since they were read
	failed  int   // failed requests since the last answer
	fault   error // the error of one of them
	told    bool  // Client.Waits has been called since then
}

const (
	// patience is the time without an answer of any node after which the caller gives up.
	patience = time.Minute
	// turnPause is the pause between a failed request and the next node.
	turnPause = 200 * time.Millisecond
	// answerSilence is how long a node may send nothing in the middle of its answer. A node that hangs does
	// not close its connections.
	answerSilence = 15 * time.Second
)

// silence is a timer that ends a request when a node sends nothing.
type silence struct {
	*time.Timer
	cancel context.CancelCauseFunc
}

var (
	errSilent  = errors.New("the node does not respond")
	errLeftOut = errors.New("other nodes are not asked, since without TLS your token could be read on the way: name them, too, or use https://")
)

// untilSilent returns a context that ends after d, unless the timer is reset before.
func untilSilent(ctx context.Context, d time.Duration) (context.Context, silence) {
	ctx, cancel := context.WithCancelCause(ctx)
	return ctx, silence{time.AfterFunc(d, func() { cancel(errSilent) }), cancel}
}

func (s silence) end() {
	s.Stop()
	s.cancel(nil)
}

func (c *Client) nodesInTurn() *nodesInTurn {
	own := *c
	own.failover = &failover{addresses: c.named}
	return &nodesInTurn{Client: &own, try: try{call: &call{idempotent: true}, begun: time.Now()}}
}

// now returns a Client of the node whose turn it is.
func (n *nodesInTurn) now(ctx context.Context) *Client {
	_ = n.locate(ctx, &n.try) // the node says itself if it is in another cluster
	return n.present()
}

// begin returns the ring. It fails soon if none of the nodes that the user has named answers.
func (n *nodesInTurn) begin(ctx context.Context) (ring *Ring, err error) {
	for range n.addresses {
		within, silence := untilSilent(ctx, answerSilence)
		ring, err = n.now(ctx).Ring(within)
		silence.end()
		if err == nil {
			n.learn(ring)
			return ring, nil
		}
		n.turn.Add(1)
	}
	return nil, err
}

// answered notes that the present node works. After a failure it asks this node for the addresses of all
// nodes, because nodes that have restarted may have new ones.
func (n *nodesInTurn) answered(ctx context.Context) {
	n.failed, n.fault, n.told = 0, nil, false
	if n.known {
		return
	}
	n.known = true
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if ring, err := n.present().Ring(ctx); err == nil { // otherwise go on with the known addresses
		n.learn(ring)
	}
}

// learn takes the cluster and its addresses from the ring of the present node.
func (n *nodesInTurn) learn(ring *Ring) {
	if ring.Cluster != "" && n.cluster.Load() == nil {
		n.cluster.Store(&ring.Cluster)
	}
	present := n.present().Address()
	n.known, n.addresses, n.leftOut = true, slices.Clone(n.named), false
	for _, p := range ring.Peers {
		switch {
		case slices.ContainsFunc(n.addresses, func(a string) bool { return strings.EqualFold(a, p.Address) }):
		case n.At(p.Address) == nil:
			n.leftOut = true
		default:
			n.addresses = append(n.addresses, p.Address)
		}
	}
	if i := slices.Index(n.addresses, present); i >= 0 {
		n.turn.Store(uint32(i)) // stay at this node
	}
}

// next moves on to the next node after an error. It returns an error if another attempt makes no sense.
func (n *nodesInTurn) next(ctx context.Context, err error) error {
	if n.failed == 0 {
		n.begun = time.Now() // the time before was spent on a long response, or by a slow caller
	}
	var answer *Error
	isAnswer := errors.As(err, &answer) && answer.Status != 0
	if isAnswer || n.fault == nil {
		n.fault = err // an answer says more than the error of a node that does not answer
	}
	if goesOn, _ := n.judge(ctx, err); !goesOn {
		if ctx.Err() != nil {
			return err
		}
		return n.fault
	}
	n.known = false
	n.turn.Add(1)
	n.failed++
	if !n.told && (isAnswer || n.failed == len(n.addresses)) && n.Waits != nil {
		n.told = true
		if n.leftOut {
			n.Waits(fmt.Errorf("%w; %w", n.fault, errLeftOut))
		} else {
			n.Waits(n.fault)
		}
	}
	pause(ctx, turnPause) // if ctx has ended, the next request returns the error
	return nil
}
