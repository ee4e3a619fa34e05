package chaos

import (
	"context"
	"encoding/json"
	"reflect"
	"regexp"
	"slices"
	"time"

	"pipelinedht/tests/harness"
)

// statusTimeout is far longer than a node waits for the reports of the others.
const statusTimeout = 30 * time.Second

// clusterStatus is the part of GET /dht/status that can name a node, or shows what a bypass costs.
type clusterStatus struct {
	Version uint64      // of the map
	Lacking map[int]int // partitions, by the number of replicas that they lack
	Reasons []string
	Nodes   []struct {
		Name, State, Slow string
		Answers           bool
	}
	Sick []struct {
		Node, Peer string // Peer is the other end of a link
		Bypassed   bool
	}
}

func readStatus(ctx context.Context, c *harness.Client) (status clusterStatus, err error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	resp, err := c.DoContext(ctx, "GET", "/dht/status", nil)
	if err != nil {
		return status, err
	}
	err = json.Unmarshal([]byte(resp.Body), &status)
	return status, err
}

// mapTracker follows a node's partition map. The version alone says too little, because watches raise it as well.
type mapTracker struct{ last harness.Ring }

// update reads the map if this version is new, and reports whether a peer or a partition has changed.
func (t *mapTracker) update(ctx context.Context, c *harness.Client, version uint64) (changed bool) {
	if version <= t.last.Version {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	var ring harness.Ring
	resp, err := c.DoContext(ctx, "GET", "/dht/ring", nil)
	if err != nil || json.Unmarshal([]byte(resp.Body), &ring) != nil {
		return false // the next call tries again
	}

	isFirst := t.last.Version == 0
	isSame := slices.Equal(ring.Peers, t.last.Peers) && reflect.DeepEqual(ring.Table, t.last.Table)
	t.last = ring
	return !isFirst && !isSame
}

// bypassed returns the names of the nodes that are bypassed.
func (s clusterStatus) bypassed() []string {
	var nodes []string
	for _, sick := range s.Sick {
		if sick.Bypassed && !slices.Contains(nodes, sick.Node) {
			nodes = append(nodes, sick.Node)
		}
	}
	return nodes
}

// blamed returns the names of the nodes that are called sick or slow, bypassed or not. A name may be repeated.
func (s clusterStatus) blamed() []string {
	var nodes []string
	for _, sick := range s.Sick {
		nodes = append(nodes, sick.Node)
		if sick.Peer != "" {
			nodes = append(nodes, sick.Peer)
		}
	}
	for _, n := range s.Nodes {
		if n.Slow != "" {
			nodes = append(nodes, n.Name)
		}
	}
	return nodes
}

// pointsAt reports whether the status tells an operator, in any way, that something is wrong with a node.
func (s clusterStatus) pointsAt(name string) bool {
	for _, n := range s.Nodes {
		isAway := n.State == "down" || !n.Answers
		if n.Name == name && isAway {
			return true
		}
	}
	word := regexp.MustCompile(`\b` + regexp.QuoteMeta(name) + `\b`)
	return slices.Contains(s.blamed(), name) || slices.ContainsFunc(s.Reasons, word.MatchString)
}
