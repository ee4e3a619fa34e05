package harness

import (
	"fmt"
	"strings"
	"time"
)

// CheckReplicasAgree waits until the nodes have compared the replicas of all their partitions again, and returns an
// error if they have ever found a difference. The nodes need a failpoints build and DHT_TEST_COMPARE, because they
// otherwise compare only once a day.
func CheckReplicasAgree(timeout time.Duration, nodes ...*Node) error {
	start := time.Now()
	for _, n := range nodes {
		if err := PollEvery(100*time.Millisecond, timeout, func() error { return n.checkComparedSince(start) }); err != nil {
			return err
		}
		if err := n.CheckNoDifferenceLogged(); err != nil {
			return err
		}
	}
	return nil
}

func (n *Node) checkComparedSince(start time.Time) error {
	var status struct {
		Nodes []struct {
			Name       string
			Primaries  int
			ComparedAt time.Time `json:"compared_at"`
		}
	}
	if err := n.JSON("/dht/status", &status); err != nil {
		return err
	}

	for _, got := range status.Nodes {
		if got.Name == n.Name && (got.Primaries == 0 || got.ComparedAt.After(start)) {
			return nil
		}
	}
	return fmt.Errorf("%s has not compared all its partitions since %v: %+v", n.Name, start, status.Nodes)
}

// CheckNoDifferenceLogged returns an error if the node has ever logged that replicas differ.
func (n *Node) CheckNoDifferenceLogged() error {
	for line := range strings.Lines(n.Log()) {
		if strings.Contains(line, "replicas differ") {
			return fmt.Errorf("%s has logged: %s", n.Name, line)
		}
	}
	return nil
}
