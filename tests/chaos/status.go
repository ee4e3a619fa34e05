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

// statusTimeout bounds a status request. It is much longer than a node waits for its peers' reports.
const statusTimeout = 30 * time.Second

// clusterStatus holds the fields of GET /dht/status that identify faulty nodes or show the cost of a bypass.
type clusterStatus struct {
	Version uint64      // version of the partition map
	Lacking map[int]int // number of partitions, keyed by how many replicas they lack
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

// mapTracker detects changes in a node's partition map. Comparing versions is not enough, because watches also raise
// the version.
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

// slowNodes returns the nodes that the status reports as slow or as an end of a slow link, whether or not they are
// bypassed. Names may repeat.
func (s clusterStatus) slowNodes() []string {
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

// reportsProblemWith reports whether the status tells an operator, in any way, that something is wrong with a node.
func (s clusterStatus) reportsProblemWith(name string) bool {
	for _, n := range s.Nodes {
		isAway := n.State == "down" || !n.Answers
		if n.Name == name && isAway {
			return true
		}
	}
	word := regexp.MustCompile(`\b` + regexp.QuoteMeta(name) + `\b`)
	return slices.Contains(s.slowNodes(), name) || slices.ContainsFunc(s.Reasons, word.MatchString)
}
