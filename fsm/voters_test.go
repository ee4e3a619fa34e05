package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"pipelinedht/partition"
	"pipelinedht/tests/soak"
)

// parseGroup parses a configuration in which node 1 is the leader. Each word describes a node: its number, V (voter), N
// (non-voter) or neither (not in Raft's configuration), any of the traits below, and optionally @zone.
//
//	b  lagging    l  leaving                g  gone from the map
//	s  stopping   ?  has not replied yet    -  dead
func parseGroup(text string) *group {
	g := &group{self: 1}
	traits := make(map[partition.NodeID]string)
	for word := range strings.FieldsSeq(text) {
		word, zone, _ := strings.Cut(word, "@")
		id, rest := partition.NodeID(word[0]-'0'), word[1:]
		traits[id] = rest
		if strings.ContainsAny(rest, "VN") {
			g.servers = append(g.servers, server{id, strings.Contains(rest, "V")})
		}
		if !strings.Contains(rest, "g") {
			p := partition.Peer{ID: id, Zone: zone}
			if strings.Contains(rest, "l") {
				p.State = partition.Leaving
			}
			g.peers = append(g.peers, p)
		}
	}
	has := func(id partition.NodeID, trait string) bool { return strings.Contains(traits[id], trait) }
	g.live = func(id partition.NodeID) bool { return !has(id, "-") }
	g.repliedRecently = func(id partition.NodeID) bool { return !has(id, "-") && !has(id, "?") }
	g.ready = func(id partition.NodeID) bool { return !has(id, "-") && !has(id, "b") }
	g.stopping = func(id partition.NodeID) bool { return has(id, "s") }
	return g
}

// applyStep does what Raft does with a step.
func (g *group) applyStep(s step) {
	i := slices.IndexFunc(g.servers, func(v server) bool { return v.id == s.id })
	switch s.kind {
	case stepAdd:
		g.servers = append(g.servers, server{s.id, false})
	case stepPromote:
		g.servers[i].voter = true
	case stepDemote:
		g.servers[i].voter = false
	case stepRemove:
		g.servers = slices.Delete(g.servers, i, i+1)
	}
}

func (g *group) voterIDs() (numbers []uint64) {
	for _, s := range g.servers {
		if s.voter {
			numbers = append(numbers, uint64(s.id))
		}
	}
	slices.Sort(numbers)
	return numbers
}

func TestVoterSelection(t *testing.T) {
	cases := []struct {
		group string
		want  string // voters; "yield" after them if the leader hands over
	}{
		{"1V", "[1]"},
		{"1V 2", "[1 2]"},
		{"1V 2 3", "[1 2 3]"},
		{"1V 2 3 4", "[1 2 3]"},
		{"1V 2 3 4 5", "[1 2 3 4 5]"},
		{"1V 2 3 4 5 6 7", "[1 2 3 4 5]"},
		{"1V 2Nb 3N", "[1 3]"},              // a lagging node is not promoted
		{"1V 2N- 3N", "[1 3]"},              // a dead node is not promoted
		{"1V 2V 3V-", "[1 2 3]"},            // no node can replace the dead voter
		{"1V 2V 3V- 4N", "[1 2 4]"},         // 4 replaces the dead voter
		{"1V 2V 3V 4V- 5V-", "[1 2 3 4 5]"}, // three live voters are a quorum
		{"1V 2V 3V 4V 5V-", "[1 2 3 4 5]"},
		{"1V 2V 3V 4V 5V- 6N 7N", "[1 2 3 4 6]"}, // the first non-voter replaces the dead voter
		{"1V 2V 3V- 4N 5N", "[1 2 3 4 5]"},       // 3 keeps its vote, because it may come back
		{"1V 2V? 3Vl", "[1 2 3]"},                // 2 may be dead: 3 is needed
		{"1V 2V- 3Vl", "[1]"},                    // voters 1 and 2 would have no quorum
		{"1V 2V 3V- 4V- 5Vl", "[1 2 3]"},
		{"1V 2V 3V- 4V- 5Vl 6N", "[1 2 3 4 6]"}, // promote 6 first, because two live voters of four are no quorum
		{"1V 2Vl 3Vl 4V- 5V-", "[1]"},
		{"1V 2Vl 3V- 4N", "[1 3 4]"},
		{"1V 2V- 3V- 4Vl 5Vl 6N", "[1 2 6]"},
		{"1V 2V 3V 4V", "[1 2 3]"}, // an even number
		{"1V 2V-", "[1]"},          // if 1 is still the leader by then
		{"1V 2Vs", "[1]"},          // one of two voters stops
		{"1Vs 2V", "[1 2] yield"},
		{"1Vs 2N", "[1 2] yield"},
		{"1V 2Vs 3V", "[1 2 3]"},
		{"1Vs 2Vs", "[1]"},
		{"1V 2V 3Vs 4N", "[1 2 3]"},
		{"1V 2Vs 3Vs", "[1 2 3]"},
		{"1V 2Vs 3Vl", "[1]"},
		{"1V 2Vl", "[1]"},
		{"1V 2Vl 3N", "[1 3]"},
		{"1Vl 2V", "[1 2] yield"},
		{"1Vl 2N", "[1 2] yield"},
		{"1Vg 2V 3V", "[1 2 3] yield"},
		{"1V 2Vg 3V 4V", "[1 3 4]"},
		{"1V 2Vg- 3V", "[1 3]"},
		{"1V 2Ng 3Ng-", "[1]"},
		{"1V@a 2@a 3@b 4@c", "[1 3 4]"},
		{"1V@a 2V@a 3V@b 4N@c", "[1 3 4]"},
		{"1V@a 2V@a 3V@b 4N@c 5N", "[1 2 3 4 5]"},             // 5 has no zone yet
		{"1V@a 2V@a 3V@a 4N@b 5N@b 6N@c 7N@c", "[1 2 4 5 6]"}, // 2, 2 and 1 voters per zone
		{"1V@a 2V@b 3V@b 4V@c 5V@c 6N@a 7N@a", "[1 2 3 4 5]"}, // 1, 2 and 2 voters per zone is equally good
		{"1V@a 2V@a 3V@b 4N-@c", "[1 2 3]"},
		{"1V@a 2V@a 3V@a 4V@b 5V@c", "[1 4 5]"},      // any zone may be lost
		{"1V@a 2V@a 3N@a 4V@b 5V-@c", "[1 2 3 4 5]"}, // until zone c is back
		{"1V@a 2V@b 3V-@c 4N@a", "[1 2 4]"},          // until a node of zone c is back
		{"1V@a 2V@b 3N@c 4V@a", "[1 2 3]"},
		{"1Vs@a 2V@a 3V@b 4N@c", "[1 2 3 4] yield"}, // the next leader demotes 1
	}

	for _, c := range cases {
		t.Run(c.group, func(t *testing.T) {
			g := parseGroup(c.group)
			got := ""
			for range 30 {
				s := g.nextStep()
				if s.kind == stepNone || s.kind == stepHandOver {
					got = fmt.Sprint(g.voterIDs())
					if s.kind == stepHandOver {
						got += " yield"
					}
					break
				}
				g.applyStep(s)
			}

			if got != c.want {
				t.Fatalf("got %q, want %q; servers %v", got, c.want, g.servers)
			}

			for _, s := range g.servers {
				if _, ok := peerIndex(g.peers, s.id); s.id != g.self && !ok {
					t.Errorf("server %d is left, and no peer", s.id)
				}
			}
			for _, p := range g.peers {
				if !slices.ContainsFunc(g.servers, func(s server) bool { return s.id == p.ID }) {
					t.Errorf("peer %d is no server", p.ID)
				}
			}
		})
	}
}

// With two voters instead of three, the unnoticed death of one would lose the quorum.
func TestVoterSuccessorIsPromotedBeforeDemotion(t *testing.T) {
	for _, text := range []string{"1V 2Vl 3V 4N", "1V 2V- 3V 4N", "1V 2Vg 3V 4N"} {
		g := parseGroup(text)
		for s := g.nextStep(); s.kind != stepNone; s = g.nextStep() {
			g.applyStep(s)
			if got := g.voterIDs(); len(got) < 3 {
				t.Errorf("%s: got voters %v on the way, want three at least", text, got)
			}
		}
	}
}

// isSpread reports whether the live voters are spread over the zones as evenly as the promotable non-voters allow.
func (g *group) isSpread() bool {
	zone, votes := make(map[partition.NodeID]string), make(map[string]int)
	for _, p := range g.peers {
		if p.State != partition.Leaving {
			zone[p.ID] = p.Zone
		}
	}
	maxVotes := 0
	for _, s := range g.servers {
		if s.voter && g.isLive(s.id) {
			votes[zone[s.id]]++
			maxVotes = max(maxVotes, votes[zone[s.id]])
		}
	}
	return !slices.ContainsFunc(g.servers, func(s server) bool {
		return !s.voter && zone[s.id] != "" && g.ready(s.id) && !g.stopping(s.id) && votes[zone[s.id]]+1 < maxVotes
	})
}

// checkOtherLeaders checks that no other voter would change anything if it led.
func (g *group) checkOtherLeaders(t *rapid.T, text string) {
	for _, s := range g.servers {
		other := *g
		other.self = s.id
		if !s.voter || !g.repliedRecently(s.id) || g.stopping(s.id) {
			continue
		}
		if next := other.nextStep(); next.kind != stepNone {
			t.Fatalf("%s: the voters are %v, and with leader %d the next step is %+v", text, g.voterIDs(), s.id, next)
		}
	}
}

// From any configuration with a live quorum, the steps must end, and each must keep the quorum.
func TestVoterChangesKeepQuorum(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		words := []string{"1V" + rapid.SampledFrom([]string{"", "", "s", "l", "g"}).Draw(t, "leader")}
		nodes := rapid.IntRange(1, 9).Draw(t, "nodes")
		zones := rapid.SampledFrom([][]string{{""}, {"@a", "@b"}, {"@a", "@a", "@a", "@b", "@c"}, {"@a", "@b", "@c", "@d", "@e", "@f"}}).Draw(t, "zones")
		zone := func() string { return rapid.SampledFrom(zones).Draw(t, "zone") }
		words[0] += zone()
		for id := 2; id <= nodes; id++ {
			suffrage := rapid.SampledFrom([]string{"V", "V", "N", ""}).Draw(t, "suffrage")
			trait := rapid.SampledFrom([]string{"", "", "", "-", "s", "b", "l", "g", "-l", "-g"}).Draw(t, "trait")
			if suffrage == "" && strings.Contains(trait, "g") {
				continue
			}
			words = append(words, fmt.Sprint(id)+suffrage+trait+zone())
		}

		text := strings.Join(words, " ")
		g := parseGroup(text)
		if !g.keepsQuorum(step{}) {
			t.Skip("no quorum to begin with")
		}

		for i := 0; ; i++ {
			s := g.nextStep()
			if s.kind == stepNone && !g.isSpread() {
				t.Fatalf("%s: the voters %v are not spread over the zones", text, g.voterIDs())
			}
			if s.kind == stepNone {
				g.checkOtherLeaders(t, text)
			}
			if s.kind == stepNone || s.kind == stepHandOver {
				break
			}

			if s.kind == stepRemove && g.isVoter(s.id) {
				t.Fatalf("%s: voter %d removed", text, s.id)
			}
			before := g.voterCount()
			g.applyStep(s)
			if !g.keepsQuorum(step{}) {
				t.Fatalf("%s: %+v leaves %v without a live quorum", text, s, g.servers)
			}
			if after := g.voterCount(); after > before && after > maxVoters+1 {
				t.Fatalf("%s: %d voters", text, after)
			}
			if i > 40 {
				t.Fatalf("%s: no end of steps; servers %v", text, g.servers)
			}
		}
	})
}
