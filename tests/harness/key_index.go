package harness

import (
	"fmt"
	"time"
)

// AwaitIndex waits until the key index of each node is in a state, such as "ready".
func AwaitIndex(t T, timeout time.Duration, state string, nodes ...*Node) {
	t.Helper()
	series := fmt.Sprintf("dht_key_index{state=%q}", state)
	for _, n := range nodes {
		Must(t, PollEvery(100*time.Millisecond, timeout, func() error {
			value, err := n.Metric(series)
			if err == nil && value != 1 {
				err = fmt.Errorf("the key index of %s is not in the state %s", n.Name, state)
			}
			return err
		}))
	}
}
