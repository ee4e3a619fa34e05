package simulation

import (
	"testing"
	"time"
)

func TestJoinSurvivesKillAtAnyStep(t *testing.T) {
	members, all := []string{"a", "b", "c"}, []string{"a", "b", "c", "d"}
	own, theirs := make(map[string]string), make(map[string]string)
	var joined error

	scenario{
		nodes: "abcd",
		actor: "d",
		before: func(m *machines) {
			m.formCluster(members...)
			m.fill("d", own, "both")
			time.Sleep(time.Second)
			m.fill("a", theirs, append(numbered("a", 8), "both")...)
			m.fill("d", own, numbered("d", 4)...)
		},
		change: func(m *machines) { _, joined = tryJoinLosingData(m.c.node("d"), "b") },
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
				c.joinLosingData("d", "a")
			}

			m.expectCluster(theirs, all...)
			for _, key := range numbered("d", 4) {
				c.expect(key, own[key], all...)
			}
		},
	}.run(t, fixedRole("the joiner", "d"), fixedRole("its contact", "b"), leaderRole(members...), fixedRole("a quorum", "b", "c"),
		fixedRole("all members", members...), fixedRole("everybody", all...))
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
	}.run(t, fixedRole("the joiner", "a"), fixedRole("the other", "b"), fixedRole("both", "a", "b"))
}

// A quorum is killed during a join, and stays down until the join times out.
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
			m.formCluster(members...)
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
	}.run(t, fixedRole("a quorum", "a", "b"), fixedRole("all members", members...))
}
