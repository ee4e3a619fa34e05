package simulation

import (
	"errors"
	"slices"
	"testing"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node"
)

func TestLeaveSurvivesKillAtAnyStep(t *testing.T) {
	all := []string{"a", "b", "c", "d"}
	data := make(map[string]string)
	scenario{
		nodes: "abcd",
		actor: "d",
		before: func(m *machines) {
			m.leaveAtOnce("d")
			m.formCluster(all...)
			m.fill("b", data, numbered("k", 16)...)
		},
		change: func(m *machines) { m.leave("d") },
		after:  func(m *machines) { m.expectLeftOrStayed("d", data, all...) },
	}.run(t, fixedRole("the leaver", "d"), leaderRole(all[:3]...), fixedRole("another", "b"), fixedRole("a quorum", "b", "c", "d"), fixedRole("everybody", all...))
}

func TestLeaveOfTwoSurvivesKillAtAnyStep(t *testing.T) {
	data := make(map[string]string)
	scenario{
		nodes: "ab",
		actor: "a",
		before: func(m *machines) {
			m.leaveAtOnce("a")
			m.c.join("a", "b")
			m.fill("b", data, numbered("k", 12)...)
		},
		change: func(m *machines) { m.leave("a") },
		after:  func(m *machines) { m.expectLeftOrStayed("a", data, "a", "b") },
	}.run(t, fixedRole("the leaver", "a"), fixedRole("the other", "b"), fixedRole("both", "a", "b"))
}

func TestRetirementSurvivesKillAtAnyStep(t *testing.T) {
	data := make(map[string]string)
	var left <-chan error
	scenario{
		nodes: "abc",
		actor: "c",
		before: func(m *machines) {
			m.formCluster(m.names...)
			m.fill("b", data, numbered("k", 12)...)
			left = m.c.beginLeave("c")
			time.Sleep(node.ShedDuration - time.Millisecond) // otherwise most steps would be heartbeats
		},
		change: func(*machines) { <-left },
		after: func(m *machines) {
			m.c.expectPeers("a", "b")
			m.c.expectRetired("c")
			m.c.standAlone("c")
			m.expectLeftOrStayed("c", data, m.names...)
		},
	}.run(t, fixedRole("the leaver", "c"), fixedRole("everybody", "a", "b", "c"))
}

// leaveAtOnce restarts a node so that it will not retire. Most steps of its leave would otherwise be the heartbeats while
// it sheds its clients.
func (m *machines) leaveAtOnce(name string) {
	m.c.options = append(m.c.options, serveAfterLeave)
	m.stop([]string{name})(name)
	m.c.awaitReady(m.c.node(name))
}

// leave has a node leave, or try to.
func (m *machines) leave(name string) {
	ctx, cancel := timeout(5 * time.Minute)
	defer cancel()
	m.c.node(name).Leave(ctx, false)
}

// expectLeftOrStayed checks that a node has either left completely or is still a peer, and that its kept replicas
// resurrect nothing when it joins again.
func (m *machines) expectLeftOrStayed(leaver string, data map[string]string, all ...string) {
	c := m.c
	c.t.Helper()
	stay := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return name == leaver })
	if len(c.node(leaver).Peers()) > 1 {
		m.expectCluster(data, all...)
		return
	}
	m.expectCluster(data, stay...)
	kept := c.keys(leaver)
	for _, key := range kept {
		c.expect(key, data[key], leaver)
	}
	if len(kept) > 0 {
		c.del(stay[0], kept[0])
	}
	c.join(leaver, stay...)
	if len(kept) > 0 {
		c.expect(kept[0], "-", all...)
		c.put(leaver, kept[0], data[kept[0]])
	}
	m.expectCluster(data, all...)
}

// The others are killed during a leave, and stay down for longer than the leaver waits for them.
func TestLeaveSurvivesKillAndLongOutageAtAnyStep(t *testing.T) {
	all := []string{"a", "b", "c", "d"}
	data := make(map[string]string)
	scenario{
		nodes: "abcd",
		actor: "d",
		down:  2 * time.Minute,
		before: func(m *machines) {
			m.leaveAtOnce("d")
			m.formCluster(all...)
			m.fill("b", data, numbered("k", 16)...)
		},
		change: func(m *machines) { m.leave("d") },
		after:  func(m *machines) { m.expectLeftOrStayed("d", data, all...) },
	}.run(t, fixedRole("two", "b", "c"), fixedRole("all others", "a", "b", "c"))
}

// The leaver is the Raft leader, and the other node is killed before it can take over.
func TestLeaveOfTwoSurvivesKillAndLongOutageAtAnyStep(t *testing.T) {
	data := make(map[string]string)
	scenario{
		nodes: "ab",
		actor: "b",
		down:  2 * time.Minute,
		before: func(m *machines) {
			m.leaveAtOnce("b")
			m.c.join("b", "a")
			m.fill("b", data, numbered("k", 12)...)
			for !m.c.isLeader("b") {
				start := m.kill([]string{"a"})
				time.Sleep(time.Second)
				start("a")
				m.c.awaitReady(m.c.node("a"))
			}
		},
		change: func(m *machines) { m.leave("b") },
		after:  func(m *machines) { m.expectLeftOrStayed("b", data, "a", "b") },
	}.run(t, fixedRole("the other", "a"))
}

func TestCancelLeaveSurvivesKillAtAnyStep(t *testing.T) {
	all := []string{"a", "b", "c", "d"}
	data := make(map[string]string)
	var cancelled error

	scenario{
		nodes: "abcd",
		actor: "d",
		before: func(m *machines) {
			m.leaveAtOnce("d")
			m.formCluster(all...)
			m.fill("b", data, numbered("k", 16)...)
			m.c.net.slow(2 * time.Millisecond)
		},
		change: func(m *machines) {
			d := m.c.node("d")
			version, left := d.Ring().Version, m.c.beginLeave("d")
			awaitLeaveStep(d, version+1, left)
			cancelled = cancelLeave(d)
			<-left
		},
		after: func(m *machines) {
			stays := len(m.c.node("d").Peers()) > 1
			if cancelled == nil && !stays || errors.Is(cancelled, member.ErrTooLate) && stays {
				m.c.t.Errorf("the cancel has returned %v, and the node stays: %t", cancelled, stays)
			}
			m.expectLeftOrStayed("d", data, all...)
		},
	}.run(t, fixedRole("the leaver", "d"), leaderRole(all[:3]...), fixedRole("everybody", all...))
}
