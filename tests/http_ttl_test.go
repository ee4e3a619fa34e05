package tests

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// A lock is a key with a TTL, written only if absent. No other client may acquire it before it expires, and any client
// can afterwards, even if its primary was killed meanwhile.
func TestTTLOfLockExpiresNoEarlierAfterFailover(t *testing.T) {
	t.Parallel()
	const ttl = 4 * time.Second
	nodes := harness.DurableCluster(t, 3)
	taken := make(map[string]time.Time)
	for i := range 30 { // so that each node is primary for some
		key := fmt.Sprint("lock-", i)
		taken[key] = time.Now()
		_, err := nodes[i%3].Do("PUT", harness.KeyPath(key), []byte("mine"), "If-None-Match", "*", "DHT-TTL", ttl.String())
		must(t, err)
	}
	nodes[2].Kill()
	rest := nodes[:2]
	err := harness.EachKey(slices.Sorted(maps.Keys(taken)), len(taken), func(i int, key string) error {
		return harness.PollEvery(50*time.Millisecond, ttl+time.Minute, func() error {
			_, err := rest[i%2].Do("PUT", harness.KeyPath(key), []byte("yours"), "If-None-Match", "*")
			if err != nil { // an earlier attempt may have acquired the lock and lost the response
				if value, _, failed := rest[i%2].Get(key); failed == nil && value == "yours" {
					err = nil
				}
			}
			if held := time.Since(taken[key]); err == nil && held < ttl {
				return harness.Stop(fmt.Errorf("%s was acquired again after %v, with a TTL of %v", key, held, ttl))
			}
			return err
		})
	})
	must(t, err)
	nodes[2].Restart()
	for _, n := range nodes {
		for key := range taken {
			value, found, err := n.Get(key)
			must(t, err)
			if !found || value != "yours" {
				t.Errorf("%s through %s: got %q, want the new owner's value", key, n.Name, value)
			}
		}
	}
}
