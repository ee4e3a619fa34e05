package node

import (
	"errors"
	"slices"
	"testing"
	"time"

	"pipelinedht/cmd/internal/member"
)

func TestJoinSurvivesKillAtAnyStep(t *testing.T) {
	members, all := []string{"a", "b", "c"}, []string{"a", "b", "c", "d"}
	own, theirs := make(map[string]string), make(map[string]string)
	var joined error
	scenario{
		nodes: "abcd",
		actor: "d",
		before: func(m *machines) {
			m.gather(members...)
			m.fill("d", own, "both")
			time.Sleep(time.Second)
			m.fill("a", theirs, append(numbered("a", 8), "both")...)
			m.fill("d", own, numbered("d", 4)...)
		},
		change: func(m *machines) { _, joined = m.c.tryJoinOf(m.c.node("d"), "b") },
		after: func(m *machines) {
			c := m.c
			switch alone := len(c.node("d").Peers()) == 1; {
			case alone && joined == nil:
				c.t.Errorf("d has joined, it says, and stands alone")
			case alone:
				for key, value := range own {
					c.expect(key, value, "d")
				}
				for key, value := range theirs {
					c.expect(key, value, members...)
				}
				c.join("d", "a")
			}
			m.expectCluster(theirs, all...)
			for _, key := range numbered("d", 4) {
				c.expect(key, own[key], all...)
			}
		},
	}.run(t, is("the joiner", "d"), is("its contact", "b"), theLeader(members...), is("a quorum", "b", "c"),
		is("all members", members...), is("everybody", all...))
}

func TestJoinOfTwoSurvivesKillAtAnyStep(t *testing.T) {
	own, theirs := make(map[string]string), make(map[string]string)
	scenario{
		nodes: "ab",
		actor: "a",
		before: func(m *machines) {
			m.fill("a", own, numbered("a", 4)...)
			m.fill("b", theirs, numbered("b", 4)...)
		},
		change: func(m *machines) { m.c.tryJoinOf(m.c.node("a"), "b") },
		after: func(m *machines) {
			if len(m.c.node("a").Peers()) == 1 {
				for key, value := range own {
					m.c.expect(key, value, "a")
				}
				m.c.join("a", "b")
			}
			m.expectCluster(own, "a", "b")
			m.expectCluster(theirs, "a", "b")
		},
	}.run(t, is("the joiner", "a"), is("the other", "b"), is("both", "a", "b"))
}

func TestLeaveSurvivesKillAtAnyStep(t *testing.T) {
	all := []string{"a", "b", "c", "d"}
	data := make(map[string]string)
	scenario{
		nodes: "abcd",
		actor: "d",
		before: func(m *machines) {
			m.gather(all...)
			m.fill("b", data, numbered("k", 16)...)
		},
		change: func(m *machines) { m.leave("d") },
		after:  func(m *machines) { m.expectLeftOrStayed("d", data, all...) },
	}.run(t, is("the leaver", "d"), theLeader(all[:3]...), is("another", "b"), is("a quorum", "b", "c", "d"), is("everybody", all...))
}

func TestLeaveOfTwoSurvivesKillAtAnyStep(t *testing.T) {
	data := make(map[string]string)
	scenario{
		nodes: "ab",
		actor: "a",
		before: func(m *machines) {
			m.c.join("a", "b")
			m.fill("b", data, numbered("k", 12)...)
		},
		change: func(m *machines) { m.leave("a") },
		after:  func(m *machines) { m.expectLeftOrStayed("a", data, "a", "b") },
	}.run(t, is("the leaver", "a"), is("the other", "b"), is("both", "a", "b"))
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

func TestFailoverSurvivesKillAtAnyStep(t *testing.T) {
	all := []string{"a", "b", "c", "d", "e"}
	data := make(map[string]string)
	scenario{
		nodes: "abcde",
		before: func(m *machines) {
			m.gather(all...)
			m.fill("b", data, numbered("k", 16)...)
		},
		change: func(m *machines) {
			start := m.kill([]string{"e"})
			m.serveAll("c", data)
			start("e")
		},
		after: func(m *machines) { m.expectCluster(data, all...) },
	}.run(t, is("a follower", "a"), is("another follower", "b"), theLeader(all[:4]...), is("two", "a", "b"))
}

// serveAll waits until every key can be written through a node that runs.
func (m *machines) serveAll(name string, data map[string]string) {
	for key, value := range data {
		m.c.eventually(time.Minute, "served", func() error {
			n := m.c.node(name)
			if n == nil {
				return errors.New("the node is away")
			}
			return execute(n, request{kind: put, key: key, value: value}).err
		})
	}
}

func TestShutdownSurvivesKillAtAnyStep(t *testing.T) {
	all := []string{"a", "b", "c", "d"}
	data := make(map[string]string)
	scenario{
		nodes: "abcd",
		actor: "d",
		before: func(m *machines) {
			m.gather(all...)
			m.fill("b", data, numbered("k", 16)...)
		},
		change: func(m *machines) {
			ctx, cancel := timeout(stopTimeout)
			defer cancel()
			m.c.take("d").Close(ctx) // it may be killed meanwhile, so any error is fine
		},
		after: func(m *machines) { m.expectCluster(data, all...) },
	}.run(t, is("the node", "d"), theLeader(all[:3]...), is("a follower", "a"), is("everybody", all...))
}

// A quorum is killed during a join, and stays down until the joiner gives up.
func TestJoinSurvivesKillAndLongOutageAtAnyStep(t *testing.T) {
	members, all := []string{"a", "b", "c"}, []string{"a", "b", "c", "d"}
	own, theirs := make(map[string]string), make(map[string]string)
	var joined error
	scenario{
		nodes:        "abcd",
		actor:        "d",
		down:         time.Minute,
		replaceAfter: 30 * time.Second,
		before: func(m *machines) {
			m.gather(members...)
			m.fill("a", theirs, numbered("a", 8)...)
			m.fill("d", own, numbered("d", 8)...)
		},
		change: func(m *machines) { _, joined = m.c.tryJoinOf(m.c.node("d"), "b") },
		after: func(m *machines) {
			if len(m.c.node("d").Peers()) == 1 {
				if joined == nil {
					m.c.t.Error("d has joined, it says, and stands alone")
				}
				for key, value := range own {
					m.c.expect(key, value, "d")
				}
				m.c.join("d", "a")
			}
			m.expectCluster(theirs, all...)
			m.expectCluster(own, all...)
		},
	}.run(t, is("a quorum", "a", "b"), is("all members", members...))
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
			m.gather(all...)
			m.fill("b", data, numbered("k", 16)...)
		},
		change: func(m *machines) { m.leave("d") },
		after:  func(m *machines) { m.expectLeftOrStayed("d", data, all...) },
	}.run(t, is("two", "b", "c"), is("all others", "a", "b", "c"))
}

// The leaver is the Raft leader, and the other node is killed before it can take over.
func TestLeaveOfTwoSurvivesKillAndLongOutageAtAnyStep(t *testing.T) {
	data := make(map[string]string)
	scenario{
		nodes: "ab",
		actor: "b",
		down:  2 * time.Minute,
		before: func(m *machines) {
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
	}.run(t, is("the other", "a"))
}

func TestCancelLeaveSurvivesKillAtAnyStep(t *testing.T) {
	all := []string{"a", "b", "c", "d"}
	data := make(map[string]string)
	var cancelled error
	scenario{
		nodes: "abcd",
		actor: "d",
		before: func(m *machines) {
			m.gather(all...)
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
	}.run(t, is("the leaver", "d"), theLeader(all[:3]...), is("everybody", all...))
}
