package chaos

import (
	"context"
	"encoding/json"
	"regexp"
	"slices"
	"time"

	"pipelinedht/tests/harness"
)

// statusTimeout is far longer than a node waits for the reports of the others.
const statusTimeout = 30 * time.Second

// clusterStatus is the part of GET /dht/status that can name a node.
type clusterStatus struct {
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
