//go:build e2e

package compat_test

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

// The last release has this release's feature level, so a cluster can go back even after all its nodes have been upgraded.
// No call may fail, and watches may be reset, but must end with the table's keys.
func TestFullyUpgradedClusterRollsBackUnderLoad(t *testing.T) {
	old := buildRelease(t, newestLevel)
	t.Parallel()
	nodes := harness.ClusterOf(t, 3, harness.Spec{Durable: true, Program: old})
	w := clients.StartMixedWorkload(t, nodes)
	checkTransfers := startTransfers(t, w, nodes)
	checkFollower := startFollowedQueue(t, nodes)

	for _, program := range []string{"", old} {
		for _, n := range nodes {
			n.SetProgram(program)
			w.Restart(n)
		}
	}

	w.Verify()
	checkTransfers()
	checkFollower()
}

// startFollowedQueue keeps adding and deleting keys through a Go client with default options, which also follows them.
// The returned function stops the writes, and checks that the follower ends with exactly the remaining keys.
func startFollowedQueue(t *testing.T, nodes []*harness.Node) (check func()) {
	const prefix, length = "queue/", 20
	addresses := harness.Addresses(nodes)
	c := client.New(addresses[0], addresses[1:]...)
	following, stopFollowing := context.WithCancel(t.Context())
	var follower, writer sync.WaitGroup
	var isStopped atomic.Bool
	t.Cleanup(func() {
		isStopped.Store(true)
		stopFollowing()
		writer.Wait()
		follower.Wait()
		c.Close()
	})

	var seen atomic.Pointer[map[string]string]
	follower.Go(func() {
		for records, err := range c.Follow(following, prefix) {
			if err != nil && following.Err() == nil {
				t.Errorf("the follower has ended: %v", err)
			}
			values := map[string]string{}
			for key, r := range records {
				values[key] = string(r.Value)
			}
			seen.Store(&values)
		}
	})

	want := map[string]string{}
	writer.Go(func() {
		for i := 0; !isStopped.Load(); i++ {
			value := strconv.Itoa(i)
			newest, oldest := prefix+value, prefix+strconv.Itoa(i-length)
			ops := []client.Op{client.OpPut(newest, []byte(value), client.PutOptions{}), client.OpDelete(oldest, client.Condition{})}
			if _, err := c.Atomic(context.Background(), ops); err != nil {
				t.Errorf("write %d: %v", i, err)
				return
			}
			want[newest] = value
			delete(want, oldest)
			time.Sleep(20 * time.Millisecond)
		}
	})

	return func() {
		isStopped.Store(true)
		writer.Wait()
		harness.Await(t, time.Minute, "the follower has the table's keys", func() error {
			if got := seen.Load(); got == nil || !maps.Equal(*got, want) {
				return fmt.Errorf("got %v, want %v", got, want)
			}
			return nil
		})
	}
}
