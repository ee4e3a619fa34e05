// Package joinrpc is how nodes speak that may be in different clusters. A visitor asks one question, and gets
// one answer, both as JSON:
//
//	question        asked by
//	info            joiners, and members that miss a peer: who are you, and what is your cluster?
//	add             joiners: make me a peer
//	abort           joiners that cannot wait longer: never make me a peer
//	follow          the founder of a second cluster: join the first one, as I do
package joinrpc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/transport"
)

const (
	// DecisionTimeout is how long a member waits for its cluster's decision, before it answers Unknown.
	DecisionTimeout = 10 * time.Second
	// Timeout bounds a question and its answer. It is longer than DecisionTimeout, so that the member can say
	// that it tried in vain.
	Timeout = DecisionTimeout + 2*time.Second
	// InfoTimeout is how long a node has to say who it is.
	InfoTimeout = time.Second
	// callBackTime is how long a joiner's own address may take to answer.
	callBackTime = 3 * time.Second
)

type Request struct {
	Kind Kind `json:"kind"`
	// Cluster is what the question is about. With GetInfo, it is the cluster whose peer the visitor
	// looks for, or 0.
	Cluster partition.ClusterID `json:"cluster,omitempty"`
	// Invites is true if the visitor is in Cluster, and was told to join the node that it asks. See search.
	Invites bool `json:"invites,omitempty"`
	// Report is true if the visitor also wants to know how the node is.
	Report bool `json:"report,omitempty"`
	// CallbackAddress is the visitor's own address. With GetInfo, the node that is asked tries to reach it there.
	CallbackAddress string          `json:"back,omitempty"`
	JoinID          uint64          `json:"join_id,omitempty"` // names one join
	Peer            *partition.Peer `json:"peer,omitempty"`    // Add
	Contact         string          `json:"contact,omitempty"` // Follow
	Stamp           partition.Stamp `json:"stamp,omitempty"`   // Add: what the joiner brings has this version at most
	By              string          `json:"by,omitempty"`      // partition.Asker
}

type Kind string

const (
	GetInfo Kind = "info"   // who are you, and what is your cluster?
	Add     Kind = "add"    // add Peer to the cluster, once for this JoinID
	Abort   Kind = "abort"  // never add a peer under this JoinID
	Follow  Kind = "follow" // join the cluster of the node at Contact
)

// Response is the answer to a question. If none comes, that means as much as Unknown.
type Response struct {
	Result Result `json:"result"`
	Text   string `json:"text,omitempty"` // for the user, where Result is not Done
	Info   *Info  `json:"info,omitempty"` // GetInfo
}

type Result string

const (
	Done      Result = "done"
	Added     Result = "added"     // Abort: too late, the peer is in
	Aborted   Result = "aborted"   // Add: too late, the join was aborted
	Refused   Result = "refused"   // for good, until an operator changes something
	Departing Result = "departing" // the cluster is about to join another one; ask again later
	Moved     Result = "moved"     // this node is not, or no longer, in that cluster
	Unknown   Result = "unknown"   // it may or may not happen; ask again
)

// Info is what a node says about itself and its cluster. It may be older than what others know.
type Info struct {
	Node     partition.NodeID    `json:"node"`
	Name     string              `json:"name"`
	Cluster  partition.ClusterID `json:"cluster"`
	Settings partition.Settings  `json:"settings"`
	Version  partition.Version   `json:"version"` // of the map that its copies use
	Settled  bool                `json:"settled"` // that map, except for peers that are down
	// Departing is true if the cluster's last node is about to join another one, and lets no other nodes in.
	Departing bool `json:"departing,omitempty"`
	// Joining is the address of the node that this one is about to join, or asks first, if any.
	Joining string `json:"joining,omitempty"`
	// Waiting is true if the node stands alone, serves no clients and looks for a cluster (see search).
	// Begins is true if this node begins a cluster when there is none.
	Waiting    bool `json:"waiting,omitempty"`
	Bootstraps bool `json:"begins,omitempty"`
	// Left is true if the node was told to leave its cluster, and stands alone since; see departed.
	Left bool `json:"left,omitempty"`
	// Follows is true if only --join has put the node into its cluster, so that it may be sent to another one.
	Follows   bool `json:"follows,omitempty"`
	HasLeader bool `json:"led"` // the cluster has a Raft leader, so it can let nodes in
	// Lost names the missing nodes without which there is no leader; "" if there is one, or soon will be.
	Lost  string           `json:"lost,omitempty"`
	Peers []partition.Peer `json:"peers"`
	// Unreached says why this node cannot reach the visitor at Question.CallbackAddress; "" if it can, or need not.
	Unreached string `json:"unreached,omitempty"`
	// Recovered are clusters that were given up by a recovery with this node's data.
	Recovered []partition.ClusterID `json:"recovered,omitempty"`
	// Stamp is host.Host.NextStamp, or an estimate of it while the copies are not open yet. A joiner imports
	// its records with this version at most. Members compare their clocks with it.
	Stamp partition.Stamp `json:"stamp"`
	// ClockWaits is true if the node waits for its machine's clock. Then Stamp may be old.
	ClockWaits bool `json:"clock_waits,omitempty"`

	// If Question.Report, the answer has only Node and these fields.
	Report  json.RawMessage                    `json:"report,omitempty"` // how the node is
	Ready   bool                               `json:"ready,omitempty"`  // it is ready and has no damaged copy
	DownFor map[partition.NodeID]time.Duration `json:"down_for,omitempty"`
}

type Client struct {
	Net     *transport.Transport
	Address string // at which others reach this node
	// Self returns what this node answers to GetInfo.
	Self func() Response
	Log  *slog.Logger

	mu      sync.Mutex
	reports *reports // the last ones; nil before the first
}

func (v *Client) Call(ctx context.Context, address string, q Request) (a Response, err error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	q.By = partition.ClientOf(ctx)
	_, reply, err := v.visit(ctx, address, q)
	if err == nil {
		err = json.Unmarshal(reply, &a)
	}
	if err != nil {
		return Response{}, fmt.Errorf("ask %s: %w", address, err)
	}
	return a, nil
}

func (v *Client) visit(ctx context.Context, address string, q Request) (who transport.Identity, reply []byte, err error) {
	body, err := json.Marshal(q)
	if err != nil {
		return who, nil, err
	}
	return v.Net.Visit(ctx, address, body)
}

// ErrNoInfo is returned by Visitor.Info for a node that is not ready to say who it is. The Info then has
// only the cluster, and the addresses of its peers.
var ErrNoInfo = errors.New("is not ready to answer")

// Info asks the node at address who it is. q may have more for the node than the question GetInfo.
func (v *Client) Info(ctx context.Context, address string, q Request) (*Info, error) {
	q.Kind = GetInfo
	a, err := v.Call(ctx, address, q)
	if err != nil && address == v.Address && RefusalOf(err) == "" {
		a, err = v.Self(), nil // behind a forwarded port a node may not reach itself
	}
	if err != nil {
		return nil, err
	}
	if a.Result != Done || a.Info == nil {
		return a.Info, fmt.Errorf("%s %w: %s", address, ErrNoInfo, a.Text)
	}
	return a.Info, nil
}

// InfoResult is what a node has said about itself, or why it has not. See Visitor.Info.
type InfoResult struct {
	Info *Info
	Err  error
}

// All asks all these addresses at the same time, as Info does. It takes InfoTimeout at most.
func (v *Client) All(ctx context.Context, addresses []string, q Request) map[string]InfoResult {
	ctx, cancel := context.WithTimeout(ctx, InfoTimeout)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	heard := make(map[string]InfoResult)
	for _, address := range addresses {
		wg.Go(func() {
			info, err := v.Info(ctx, address, q)
			mu.Lock()
			defer mu.Unlock()
			heard[address] = InfoResult{info, err}
		})
	}
	wg.Wait()
	return heard
}

// reuseTime returns how long the reports of so many peers are used again. The time grows with their number. So
// up to 40 peers, an open console causes about 8 reports a second at most. Beyond that the time stays at 5 s,
// because the status must be true within seconds.
func reuseTime(peers int) time.Duration {
	return min(max(time.Duration(peers)*time.Second/8, time.Second), 5*time.Second)
}

// reports is what the peers of one map have said of themselves.
type reports struct {
	version partition.Version // of the map
	began   time.Time         // when they were asked
	done    chan struct{}     // closed when the other fields are set
	infos   []*Info           // of those that have answered
	ready   bool              // all have answered, and are ready
}

// Reports asks some peers how they are. m is the map that has them.
//
// Many consoles and programs may ask one node for the status, and each answer costs all nodes some work. So
// callers share the answers that are on their way. Later callers get them until reuseTime after the question.
// Before that time, the peers are asked again in two cases:
//
//   - The map has changed. The operator wants to see that, for example after a join.
//   - A peer did not answer, or was not ready. It may be ready a moment later.
func (v *Client) Reports(ctx context.Context, m *partition.Map, peers []partition.Peer) []*Info {
	v.mu.Lock()
	r := v.reports
	if r != nil && r.areFresh(m.Version) {
		v.mu.Unlock()
		<-r.done
		return r.infos
	}
	r = &reports{version: m.Version, began: time.Now(), done: make(chan struct{})}
	v.reports = r
	v.mu.Unlock()
	defer close(r.done)
	// Others wait for the answers, also if this caller has had enough.
	r.infos = v.askPeers(context.WithoutCancel(ctx), peers, Request{Cluster: m.Cluster, Report: true})
	r.ready = len(r.infos) == len(peers) && !slices.ContainsFunc(r.infos, func(i *Info) bool { return !i.Ready })
	return r.infos
}

// areFresh reports whether the answers are good enough for a caller that comes only now.
func (r *reports) areFresh(version partition.Version) bool {
	if r.version != version {
		return false
	}
	select {
	case <-r.done:
		return r.ready && time.Since(r.began) < reuseTime(len(r.infos))
	default:
		return true
	}
}

// askPeers asks all these peers at the same time. It takes InfoTimeout at most.
func (v *Client) askPeers(ctx context.Context, peers []partition.Peer, q Request) []*Info {
	ctx, cancel := context.WithTimeout(ctx, InfoTimeout)
	defer cancel()
	var wg sync.WaitGroup
	infos := make([]*Info, len(peers))
	for i, p := range peers {
		wg.Go(func() { infos[i] = v.askPeer(ctx, p, q) })
	}
	wg.Wait()
	return slices.DeleteFunc(infos, func(info *Info) bool { return info == nil })
}

// askPeer asks one peer by the connection that the two nodes have for large data. A visit costs much more,
// because it needs a connection of its own. So askPeer makes a visit in two cases only. The call fails, for
// example because it waits behind large data. Or the peer has a release before partition.ZoneLevel, which
// does not know this call.
//
// The answer is too large for the connections of beacons and small operations. A path with a wrong MTU would
// lose it, and all that is sent behind it would wait.
func (v *Client) askPeer(ctx context.Context, p partition.Peer, q Request) *Info {
	if p.Level >= partition.ZoneLevel {
		if info := v.callPeer(ctx, p.ID, q); info != nil {
			return info
		}
	}
	info, _ := v.Info(ctx, p.Address, q)
	return info
}

func (v *Client) callPeer(ctx context.Context, id partition.NodeID, q Request) *Info {
	ctx, cancel := context.WithTimeout(ctx, InfoTimeout/2)
	defer cancel()
	q.Kind = GetInfo
	var a Response
	body, err := json.Marshal(q)
	if err == nil {
		body, err = v.Net.Call(ctx, id, partition.Bulk, body)
	}
	if err == nil {
		err = json.Unmarshal(body, &a)
	}
	if err != nil {
		v.Log.Debug("a peer does not report its status", "peer", id, "error", err)
	}
	return a.Info
}

// CallBack returns why this node cannot reach another one at an address; "" if it can. Without this check, a
// joiner with a wrong address would become a peer that no node can talk to.
func (v *Client) CallBack(ctx context.Context, other partition.NodeID, address string) string {
	ctx, cancel := context.WithTimeout(ctx, callBackTime)
	defer cancel()
	who, _, err := v.visit(ctx, address, Request{Kind: GetInfo})
	switch {
	case err != nil:
		v.Log.Info("a node cannot be reached at its advertised address", "node", other, "address", address, "error", err)
		return "no node answers there"
	case who.Node != other:
		return "another node answers there"
	}
	return ""
}

// statusOf returns the HTTP status with which a node has refused this one; 0 if err is another one.
func statusOf(err error) int {
	if refusal, ok := errors.AsType[*transport.Refusal](err); ok {
		return refusal.Status
	}
	return 0
}

// IsBusy reports whether a node has refused this one only for now.
func IsBusy(err error) bool { return statusOf(err) == http.StatusServiceUnavailable }

// IsSuperseded reports whether a node of this node's cluster knows a later start of this node.
func IsSuperseded(err error) bool { return statusOf(err) == http.StatusConflict }

// RefusalOf says why a node does not talk to this one; "" if it does, or if err is another one.
func RefusalOf(err error) string {
	switch statusOf(err) {
	case http.StatusUnauthorized:
		return "wrong cluster secret, or a certificate that has expired or is from another CA: start both nodes with the same secret, " +
			"or with valid certificates from the same CA; while a cluster gets its first secret, start those that have it with --plain-nodes"
	case http.StatusUpgradeRequired:
		return "another version of the protocol between nodes, or an HTTP proxy stands in between: run the same release on both, " +
			"and let nodes reach each other directly"
	case http.StatusConflict:
		return "another process runs with a copy of this node's data directory, and the cluster works with that one: stop one of the two; " +
			"to make the copy a node of its own, start it with an empty data directory and another --name"
	}
	return ""
}
