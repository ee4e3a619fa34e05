package harness

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// JSON gets a path and decodes the response body.
func (c *Client) JSON(path string, into any) error {
	resp, err := c.Do("GET", path, nil)
	if err != nil {
		return err
	}
	if err := json.Unmarshal([]byte(resp.Body), into); err != nil {
		return fmt.Errorf("GET %s: %w", path, err)
	}
	return nil
}

// Metric returns the sum of a metric's series in the node's /metrics.
func (c *Client) Metric(name string) (sum float64, err error) {
	resp, err := c.Do("GET", "/metrics", nil)
	if err != nil {
		return 0, err
	}

	found := false
	for line := range strings.Lines(resp.Body) {
		rest, ok := strings.CutPrefix(strings.TrimSpace(line), name)
		if !ok || rest == "" || (rest[0] != ' ' && rest[0] != '{') {
			continue
		}
		value, err := strconv.ParseFloat(rest[strings.LastIndexByte(rest, ' ')+1:], 64)
		if err != nil {
			return 0, fmt.Errorf("metric %s: %w", name, err)
		}
		sum += value
		found = true
	}

	if !found {
		return 0, fmt.Errorf("there is no metric %s", name)
	}
	return sum, nil
}

// CheckHotKeysDecided returns nil if one of the nodes has let a contended key decide a transaction since it started.
func CheckHotKeysDecided(nodes ...*Node) error {
	for _, n := range nodes {
		if count, _ := n.Metric("dht_transaction_hot_keys_total"); count > 0 { // an older release lacks the metric
			return nil
		}
	}
	return errors.New("no hot key has decided a transaction")
}

// MaxDurationMetric returns the maximum over the nodes of a metric whose unit is seconds.
func MaxDurationMetric(metric string, nodes []*Node) (longest time.Duration, err error) {
	for _, n := range nodes {
		seconds, err := n.Metric(metric)
		if err != nil {
			return 0, err
		}
		longest = max(longest, time.Duration(seconds*float64(time.Second)))
	}
	return longest, nil
}

// RaftStatus is the part of GET /dht/raft that tests read.
type RaftStatus struct {
	State  string   // leader, follower, candidate or shutdown
	Leader string   // the leader's node ID; "" if unknown
	Voters []string // node ids
}

func (c *Client) Raft() (s RaftStatus, err error) { return s, c.JSON("/dht/raft", &s) }

// describe summarizes the node's view of its cluster, for the log of a failed test.
func (n *Node) describe() string {
	var text strings.Builder
	for _, path := range []string{"/readyz", "/dht/raft"} {
		resp, err := n.do(2*time.Second, "GET", path, nil, nil)
		fmt.Fprintf(&text, "\n%s: %d %s", path, resp.Status, strings.TrimSpace(resp.Body))
		if err != nil && resp.Status == 0 {
			fmt.Fprintf(&text, "%v", err)
		}
	}

	ring, err := n.Ring()
	if err != nil {
		return text.String() + "\n" + err.Error()
	}
	fmt.Fprintf(&text, "\nring version %d of cluster %s:", ring.Version, ring.Cluster)
	for _, p := range ring.Peers {
		fmt.Fprintf(&text, " %s (%s, %s, %s)", p.Name, p.ID, p.State, p.Address)
	}
	if err := ring.Unsettled(); err != nil {
		fmt.Fprintf(&text, "\nunsettled: %v", err)
	}
	return text.String()
}

// AwaitUnready waits until /readyz returns 503 with these words.
func AwaitUnready(t T, n *Node, words string) {
	t.Helper()
	Await(t, 30*time.Second, n.Name+" says "+words, func() error {
		var statusErr *StatusError
		err := n.CheckReady()
		if !errors.As(err, &statusErr) || statusErr.Status != http.StatusServiceUnavailable || !strings.Contains(statusErr.Body, words) {
			return fmt.Errorf("it says: %v", err)
		}
		return nil
	})
}

// AwaitReadyz waits until /readyz returns 200, as a rolling restart does between two nodes.
func AwaitReadyz(t T, n *Node) {
	t.Helper()
	Must(t, Poll(time.Minute, func() error {
		_, err := n.Do("GET", "/readyz", nil)
		return err
	}))
}
