package simulation

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// These tests add 1 to a key in the cluster while a node joins that has 100 in that key. Either the join fails and each side
// keeps its value, or the add finds the imported value.

// prepareJoinerWithBalance forms the cluster a, b, c, and starts the node "joiner". It returns the key that has the balance,
// which the comparison reaches first.
func (c *cluster) prepareJoinerWithBalance(dir string) (key string) {
	startMachines(c, dir, "a", "b", "c", "joiner").formCluster(abc...)
	c.putAll("a", numbered("other", 100), "v") // a partition without keys is not read from the store
	key = c.keyOfEach()[0]
	c.put("joiner", key, storedNumber(100))
	c.putAll("joiner", numbered("own", 1000), "v")
	time.Sleep(time.Second) // equal versions would count as the same write
	return key
}

// storedNumber returns a number as it is stored, with the zero byte that says that it has no media type.
func storedNumber(n int) string { return fmt.Sprint(n, "\x00") }

func increment(n *Node, key string) error {
	_, _, err := n.Table().Write(context.Background(), addOne(key))
	return err
}

// expectNoLostBalance checks the result of a join and a concurrent add. It reports whether the node has joined.
func (c *cluster) expectNoLostBalance(key string, joinErr, addErr error) (hasJoined bool) {
	c.t.Helper()
	switch {
	case joinErr != nil:
		errIs(c.t, joinErr, admin.ErrConflict)
		harness.Must(c.t, addErr)
		c.awaitOneMap(abc)
		c.expect(key, storedNumber(1), "a")
		c.expect("own1", "-", "a")
		c.expect(key, storedNumber(100), "joiner")
	case errors.Is(addErr, partition.ErrUnavailable):
		c.expect(key, storedNumber(100), "a")
	default:
		harness.Must(c.t, addErr)
		c.expect(key, storedNumber(101), "a")
	}
	return joinErr == nil
}

func TestAddAtAnyMomentOfAJoinLosesNoValue(t *testing.T) {
	t.Parallel()
	seed := soak.Seed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	const span = 2 * time.Second // covers both comparisons
	steps := soak.Size(4, 30)

	var outcomes []bool
	for i := range steps {
		delay := (time.Duration(i)*span + time.Duration(random.Int64N(int64(span)))) / time.Duration(steps)
		dir := memoryDir(t)
		runSim(t, func(c *cluster) {
			key := c.prepareJoinerWithBalance(dir)
			c.net.slow(20 * time.Millisecond)
			var joinErr error
			var joining sync.WaitGroup
			joining.Go(func() { _, joinErr = c.tryJoin("joiner", "a") })
			time.Sleep(delay)
			addErr := increment(c.node("b"), key)
			joining.Wait()
			outcomes = append(outcomes, c.expectNoLostBalance(key, joinErr, addErr))
		})
	}
	if !slices.Contains(outcomes, true) || !slices.Contains(outcomes, false) {
		t.Errorf("the node has joined: %v, want both outcomes", outcomes)
	}
}

// The add has found the key missing before the join, and goes on only seconds after the admission. A joiner that waited for such
// writes would keep the cluster from answering for missing keys as long.
func TestJoinDoesNotWaitForAddThatBeganBeforeAdmission(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		var isNextReadSlow atomic.Bool
		c.options = append(c.options, func(cfg *Config) {
			cfg.AfterRead = func() {
				if isNextReadSlow.Swap(false) {
					time.Sleep(3 * time.Second)
				}
			}
		})
		key := c.prepareJoinerWithBalance(dir)
		ring := c.node("a").Ring()
		primary, _ := ring.Peer(ring.Rows[0].Primary)

		var addErr error
		var adding sync.WaitGroup
		isNextReadSlow.Store(true)
		adding.Go(func() { addErr = increment(c.node(primary.Name), key) })
		time.Sleep(time.Millisecond)
		_, joinErr := c.tryJoin("joiner", "a")
		adding.Wait()
		harness.Must(t, joinErr)
		c.expectNoLostBalance(key, joinErr, addErr)
	})
}

func TestJoinerThatBacksOutOfSingleNodeLeavesItServing(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		startMachines(c, dir, "a", "b")
		key := c.keyOfEach()[0]
		c.put("a", "other", "v")
		c.put("b", key, storedNumber(100))
		c.putAll("b", numbered("own", 3000), "v")

		c.net.slow(50 * time.Millisecond)
		var joining sync.WaitGroup
		joining.Go(func() { c.expectConflict("b", "a", key) })
		time.Sleep(2 * time.Second)
		harness.Must(t, increment(c.node("a"), key))
		joining.Wait()

		c.awaitOneMap([]string{"a"})
		c.put("a", "after", "v")
		c.expect(key, storedNumber(100), "b")
		c.del("a", key)
		c.join("b", "a")
		c.expect(key, storedNumber(100), "a")
	})
}

func TestSingleNodeKeepsItsQuorumIfJoinerIsCutOffDuringSecondComparison(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		startMachines(c, dir, "a", "b")
		c.put("a", "other", "v")
		c.putAll("b", numbered("own", 5000), "v")

		c.net.slow(50 * time.Millisecond)
		joiner := c.node("b")
		c.tasks.Go(func() { c.tryJoinOf(joiner, "a") })
		c.awaitAdmission("a")
		time.Sleep(3 * time.Second) // long enough for a promotion
		heal := c.cutOff("b", "a")
		c.net.slow(0)
		time.Sleep(node.DefaultReplaceAfter + time.Minute)
		c.expectPeers("b")

		heal()
		c.awaitOneMap([]string{"a"})
		c.expect("own1", "-", "a")
		c.expect("own1", "v", "b")
	})
}

// awaitAdmission waits until a single node has a second peer.
func (c *cluster) awaitAdmission(name string) {
	c.t.Helper()
	c.eventually(time.Minute, "admitted", func() error {
		if len(c.node(name).Ring().Peers) < 2 {
			return errors.New("the joiner is no peer")
		}
		return nil
	})
}

func TestJoinerWithKeysDoesNotWaitForDeadMember(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		key := c.prepareJoinerWithBalance(dir)
		c.kill("c")
		c.join("joiner", "a")
		c.expect(key, storedNumber(100), "a")
	})
}

// prepareBalanceAtFollower forms the cluster a, b, c with one replica, so that no node can take over from another. It gives the
// node "joiner" a balance in a key whose primary is a Raft follower. third is the other follower.
func (c *cluster) prepareBalanceAtFollower(dir string) (key, leader, primary, third string) {
	c.options = append(c.options, func(cfg *Config) { cfg.Replicas = 1 })
	startMachines(c, dir, "a", "b", "c", "joiner").formCluster(abc...)
	leader = c.leader("joiner")
	followers := slices.DeleteFunc(slices.Clone(abc), func(name string) bool { return name == leader })

	ring := c.node(leader).Ring()
	peer, _ := ring.PeerNamed(followers[0])
	key = c.keyOfEach()[slices.IndexFunc(ring.Rows, func(r partition.Row) bool { return r.Primary == peer.ID })]
	c.put("joiner", key, storedNumber(100))
	return key, leader, followers[0], followers[1]
}

// The member never learns of the join, so only the primary can hold the add back.
func TestAddThroughMemberThatIsCutOffFromLeaderLosesNoValue(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		key, leader, primary, stale := c.prepareBalanceAtFollower(dir)
		c.net.slow(20 * time.Millisecond)
		healMember := c.cutOff(stale, leader)

		var joinErr, addErr error
		var running sync.WaitGroup
		running.Go(func() { _, joinErr = c.tryJoin("joiner", primary) })
		for start := time.Now(); c.node("joiner").Merger() == nil && time.Since(start) < time.Minute; {
			time.Sleep(time.Millisecond)
		}
		healJoiner := c.cutOff("joiner", primary) // between the second comparison and the import
		running.Go(func() { addErr = increment(c.node(stale), key) })
		time.Sleep(time.Second)
		healJoiner()
		healMember()

		running.Wait()
		harness.Must(t, joinErr)
		c.expectNoLostBalance(key, joinErr, addErr)
	})
}

// The primary would accept an add after the second comparison, so the joiner must not trust what it reads there.
func TestJoinerDoesNotCompareAtPrimaryThatMissedItsAdmission(t *testing.T) {
	for _, otherKeys := range []int{0, 10} { // an empty cluster is not compared key by key
		dir := memoryDir(t)
		runSim(t, func(c *cluster) {
			key, leader, primary, contact := c.prepareBalanceAtFollower(dir)
			c.putAll("a", numbered("other", otherKeys), "v")
			heal := c.cutOff(primary, leader)

			var joinErr error
			var joining sync.WaitGroup
			joining.Go(func() { _, joinErr = c.tryJoin("joiner", contact) })
			time.Sleep(time.Second)
			addErr := increment(c.node(primary), key)
			heal()
			joining.Wait()
			c.expectNoLostBalance(key, joinErr, addErr)
		})
	}
}

func TestJoinerThatIsKilledAfterAdmissionStillFindsConflict(t *testing.T) {
	t.Parallel()
	for _, delay := range []time.Duration{0, 200 * time.Millisecond, 400 * time.Millisecond} {
		dir := memoryDir(t)
		runSim(t, func(c *cluster) {
			m := startMachines(c, dir, "a", "b")
			key := c.keyOfEach()[0]
			c.put("a", "other", "v")
			c.put("b", key, storedNumber(100))
			c.putAll("b", numbered("own", 1000), "v")

			c.net.slow(20 * time.Millisecond)
			joiner := c.node("b")
			c.tasks.Go(func() { c.tryJoinOf(joiner, "a") })
			time.Sleep(300 * time.Millisecond) // the first comparison has passed the key
			harness.Must(t, increment(c.node("a"), key))
			c.awaitAdmission("a")
			time.Sleep(delay)
			m.kill([]string{"b"})("b")

			c.awaitDone(m.names)
			c.awaitOneMap([]string{"a"})
			c.expect(key, storedNumber(1), "a")
			c.expect("own1", "-", "a")
			c.awaitReady(c.node("b"))
			c.expect(key, storedNumber(100), "b")
		})
	}
}
