package simulation

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/tests/harness"
)

// restoreRunOverOtherKeys restores a run of keys into a partition in which some have newer values, among so many other
// records that the scan stops halfway. It returns an error if a restore has replaced a newer value, or has skipped a key.
func (c *cluster) restoreRunOverOtherKeys() error {
	c.partitions = 1
	c.startCluster("a", "b", "c")
	user := c.goClient("b")
	defer user.Close()

	var lines strings.Builder
	var present []string
	const keys = 20
	for i := range keys {
		key := fmt.Sprintf("k%02d", i)
		fmt.Fprintf(&lines, `{"op":"restore","key":%q,"value":"restored","etag":"7"}`+"\n", key)
		present = append(present, numbered(key+"/", 6)...)
		if i%2 == 1 {
			present = append(present, key)
		}
	}
	c.putMany(user, present)

	results := json.NewDecoder(strings.NewReader(c.send("c", "POST", "/db", lines.String(), "Content-Type", "application/x-ndjson").Body))
	for i := range keys {
		wantStatus, wantValue := http.StatusOK, "restored"
		if i%2 == 1 {
			wantStatus, wantValue = http.StatusPreconditionFailed, "v"
		}
		var result restoreResponse
		harness.Must(c.t, results.Decode(&result))
		if value := c.send("a", "GET", fmt.Sprintf("/db/k%02d", i), "").Body; result.Status != wantStatus || value != wantValue {
			return fmt.Errorf("key %d: got %d and %q, want %d and %q", i, result.Status, value, wantStatus, wantValue)
		}
	}
	return nil
}

func TestRestoredRunKeepsNewerValues(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) { harness.Must(t, c.restoreRunOverOtherKeys()) })
}

// addInRunsThroughFailover sends runs of adds, and kills a primary that has replicated its runs, but has not responded. It
// returns an error if a retry has applied an add twice.
func (c *cluster) addInRunsThroughFailover() error {
	c.partitions = 3
	c.startCluster("a", "b", "c")
	user := c.goClient("a")
	defer user.Close()
	var adds []client.Op
	for _, key := range numbered("k", 300) {
		adds = append(adds, client.Op{Key: key, Op: "add", By: new(int64(1))})
	}

	ledByB := partition.Of([]byte(c.keyAt("b", "k")), c.partitions)
	hasRun := func(name string) bool {
		return slices.ContainsFunc(c.storedReplicas(name), func(r storage.Replica) bool { return r.Partition == ledByB && r.Position.Last.Seq > 0 })
	}
	c.net.slow(50 * time.Millisecond)
	background(c, func() bool {
		for c.ctx.Err() == nil && !(hasRun("a") && hasRun("c")) {
			time.Sleep(time.Millisecond)
		}
		c.kill("b")
		return true
	})
	for result, err := range user.Batch(c.ctx, slices.Values(adds)) {
		if err != nil || result.Status != http.StatusOK {
			c.t.Fatalf("got %+v, %v, want a sum", result, err)
		}
		if string(result.Value) != "1" {
			return fmt.Errorf("key %s: got the sum %s, want 1", result.Key, result.Value)
		}
	}
	if c.node("b") != nil {
		c.t.Error("the batch has ended before the failure")
	}
	return nil
}

// A run's writes are stored together, but each keeps its own operation ID.
func TestRunIsAppliedOnceWhenItsPrimaryDiesBeforeResponding(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) { harness.Must(t, c.addInRunsThroughFailover()) })
}
