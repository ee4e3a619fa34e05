package node

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/wire"
	"pipelinedht/tests/harness"
)

func TestALoneNodeAcceptsRequestsAtOnceAndAnswersAfterTheHold(t *testing.T) {
	inBubble(t, func(c *cluster) {
		begun := time.Now()
		c.eventually(500*time.Millisecond, "serving", heldCluster{c.open("a")}.Serving)
		c.expect("k", "-", "a")
		if took := time.Since(begun); took > holdTime+500*time.Millisecond {
			t.Errorf("the first answer came after %v", took)
		}
		c.put("a", "k", "v")
		c.expect("k", "v", "a")
		c.del("a", "k")
		c.expect("k", "-", "a")
		c.peers("a")
	})
}

func TestAMemberThatJoinsAnotherClusterLeavesItsOwnFirst(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startAll("a", "b", "x")
		c.putAll("a", numbered("k", 40), "of the old cluster")
		c.put("x", "own", "of x")
		c.join("b", "a")
		listed := c.keys("b")
		report := c.join("b", "x")
		if report.Imported != len(listed) {
			t.Errorf("report: got %+v, want the %d keys that b was primary for imported", report, len(listed))
		}
		c.peers("a")
		c.peers("b", "x")
		c.expectAll(numbered("k", 40), "of the old cluster", "a")
		c.expectAll(listed, "of the old cluster", "b", "x")
		c.expect("own", "of x", "b", "x")
		c.expect("own", "-", "a")
	})
}

// A flag that the cluster does not go by must not be passed over in silence.
func TestANodeWithOtherSettingsThanTheClusterIsNotLetIn(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.start("a", func(cfg *Config) { cfg.Cluster, cfg.Replicas = "production", 2 })
		production := func(cfg *Config) { cfg.Cluster = "production" }
		for name, tt := range map[string]struct {
			option func(*Config)
			word   string // of the error
		}{
			"replicas":   {func(cfg *Config) { cfg.Replicas = 3 }, "--replicas 2"},
			"partitions": {func(cfg *Config) { cfg.Partitions = 8 }, "--partitions 16"},
			"another":    {func(cfg *Config) { cfg.Cluster = "test" }, `"production"`},
			"nameless":   {func(cfg *Config) { cfg.Cluster = "" }, "--cluster"},
		} {
			c.start(name, production, tt.option)
			_, err := c.tryJoin(name, "a")
			errIs(t, err, admin.ErrConflict)
			if !strings.Contains(fmt.Sprint(err), tt.word) {
				t.Errorf("%s: got %v, want %s in it", name, err, tt.word)
			}
			c.peers(name)
		}
		c.peers("a")
		c.start("b", production, func(cfg *Config) { cfg.Partitions, cfg.Replicas = 0, 0 })
		c.join("b", "a")
		if s := c.node("b").Ring().Settings; s.Name != "production" || s.Replicas != 2 {
			t.Errorf("settings after the join: got %+v, want those of a", s)
		}
	})
}

// A joiner whose address is wrong used to become a peer that no node could talk to.
func TestAJoinerThatCannotBeReachedIsNotAdded(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startAll("a", "c")
		before := c.node("a").Ring().Version
		for name, address := range map[string]string{"nowhere": "nowhere:7", "as-another": "c:1", "as-the-member": "a:1"} {
			c.start(name, func(cfg *Config) { cfg.Advertise = address })
			_, err := c.tryJoin(name, "a")
			errIs(t, err, partition.ErrUnavailable)
			if !strings.Contains(fmt.Sprint(err), "own address "+address) {
				t.Errorf("%s: got %v, want the address in it", name, err)
			}
		}
		if after := c.node("a").Ring().Version; after != before {
			t.Errorf("ring version: went from %d to %d", before, after)
		}
	})
}

func TestAJoinGoesOnWhenItsClientHasGone(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startAll("a", "b")
		c.put("b", "k", "of b")
		ctx, cancel := context.WithCancel(context.Background())
		c.eventually(time.Minute, "begun", func() error {
			go c.nodes["b"].Join(ctx, []admin.Contact{{Address: "a:1"}})
			return nil
		})
		c.eventually(time.Minute, "known to a", func() error {
			if len(c.nodes["a"].Peers()) != 2 {
				return errors.New("not there")
			}
			return nil
		})
		cancel()
		c.eventually(time.Minute, "done", func() error {
			if m := c.nodes["b"].Ring(); m == nil || !m.Settled() {
				return errors.New("not settled")
			}
			return nil
		})
		c.peers("a", "b")
		c.expect("k", "of b", "a", "b")
	})
}

func TestANodeWithAnotherSecretIsNotLetIn(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.start("a", func(cfg *Config) { cfg.Secret = "the secret of one" })
		c.start("b", func(cfg *Config) { cfg.Secret = "the secret of another" })
		_, err := c.tryJoin("b", "a")
		errIs(t, err, admin.ErrConflict)
		told := c.open("told", toldToJoin("a:1"))
		time.Sleep(10 * time.Second)
		if err := told.Ready(); err == nil || strings.Count(err.Error(), "a:1") != 1 || !strings.Contains(err.Error(), "wrong cluster secret") {
			t.Errorf("a node without a secret that was told to join: got %v, want the reason, and the address once", err)
		}
		c.peers("a")
		c.peers("b")
	})
}

func TestWhatAJoinerMakesOfTheAnswers(t *testing.T) {
	type event struct {
		result  joinrpc.Result
		err     error
		contact string
		after   time.Duration
	}
	lost, notSent := errors.New("lost"), wire.ErrNotSent
	for _, tt := range []struct {
		name   string
		events []event
		known  bool
		want   error
		ask    joinrpc.Kind // next, if nothing is known
	}{
		{name: "added", events: []event{{result: joinrpc.Done}}, known: true},
		{name: "added after silence", events: []event{{err: lost}, {result: joinrpc.Done}}, known: true},
		{name: "refused at once", events: []event{{result: joinrpc.Refused}}, known: true, want: admin.ErrConflict},
		{name: "refused before anything was sent", events: []event{{err: notSent}, {result: joinrpc.Refused}}, known: true, want: admin.ErrConflict},
		{name: "departing", events: []event{{result: joinrpc.Departing}}, known: true, want: errMoving},
		{name: "one contact has moved", events: []event{{result: joinrpc.Moved}}, ask: joinrpc.Add},
		{name: "all contacts have moved", events: []event{{result: joinrpc.Moved}, {result: joinrpc.Moved, contact: "b"}}, known: true, want: errMoving},
		{name: "silence", events: []event{{err: lost}}, ask: joinrpc.Add},
		{name: "silence for long", events: []event{{err: lost, after: addingTime + 1}}, ask: joinrpc.Abort},
		{name: "nobody reached for long", events: []event{{err: notSent, after: addingTime + 1}}, ask: joinrpc.Add},
		{name: "refused with an earlier question open", events: []event{{err: lost}, {result: joinrpc.Refused}}, ask: joinrpc.Abort},
		{name: "aborted", events: []event{{err: lost}, {result: joinrpc.Refused}, {result: joinrpc.Done}}, known: true, want: admin.ErrConflict},
		{name: "too late to abort", events: []event{{err: lost}, {result: joinrpc.Refused}, {result: joinrpc.Added}}, known: true},
		{name: "aborted by a former start", events: []event{{result: joinrpc.Aborted}}, known: true, want: errTargetDrops},
		{name: "abort unknown", events: []event{{err: lost}, {result: joinrpc.Departing}, {result: joinrpc.Unknown}}, ask: joinrpc.Abort},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				k := newAdmission(joinIntent{ID: 7, Membership: member.Record{Incarnation: 1}, Contacts: []string{"a", "b"}}, partition.NewestLevel, "", 1)
				var known bool
				var verdict error
				for _, e := range tt.events {
					if e.contact == "" {
						e.contact = "a"
					}
					k.question()
					known, verdict = k.take(e.contact, joinrpc.Response{Result: e.result}, e.err)
					time.Sleep(e.after)
				}
				switch {
				case known != tt.known, known && !errors.Is(verdict, tt.want):
					t.Errorf("verdict: got %v, %v, want %v, %v", known, verdict, tt.known, tt.want)
				case !known && k.question().Kind != tt.ask:
					t.Errorf("next question: got %s, want %s", k.question().Kind, tt.ask)
				}
			})
		})
	}
}

// Each node joins the one with the same index in targets; with "-" it joins none.
func TestNodesThatJoinOneAnotherAtTheSameMomentEndInOneCluster(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ name, nodes, targets string }{
		{"two", "ab", "ba"},
		{"two, and others that join them", "abcde", "baabd"},
		{"a ring of three", "abc", "bca"},
		{"a ring of four", "abcd", "bcda"},
		{"a ring of nine", "abcdefghi", "bcdefghia"},
		{"a ring, and others that join it", "abcdefg", "bcdaaef"},
		{"a row", "abcde", "bcde-"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(c *cluster) {
				names := strings.Split(tt.nodes, "")
				c.startAll(names...)
				for _, name := range names {
					c.put(name, "of "+name, name)
				}
				c.joinAtOnce(names, strings.Split(tt.targets, ""))
				c.peers(names...)
				for _, name := range names {
					c.expect("of "+name, name, names...)
				}
			})
		})
	}
}

// joinAtOnce lets all nodes join their targets at the same moment, and waits until they have.
func (c *cluster) joinAtOnce(names, targets []string) {
	c.t.Helper()
	c.net.slow(time.Millisecond)
	var joins sync.WaitGroup
	for i, name := range names {
		if targets[i] == "-" {
			continue
		}
		joins.Go(func() {
			if _, err := c.tryJoin(name, targets[i]); err != nil {
				c.t.Errorf("%s joins %s: %v", name, targets[i], err)
			}
		})
	}
	joins.Wait()
}

// When many nodes join each other at random, the number of clusters in the end depends on who is first. But
// every node is in one, and nothing is lost.
func TestJoinsInAnyPatternAtOnceLoseNothing(t *testing.T) {
	t.Parallel()
	s := harness.Seed(t)
	for round := range uint64(rounds(2, 8)) {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			r := rand.New(rand.NewPCG(s, round))
			inBubble(t, func(c *cluster) {
				names := numbered("n", 6)
				c.startAll(names...)
				c.net.slow(10 * time.Millisecond)
				var wg sync.WaitGroup
				for i, name := range names {
					c.put(name, "of "+name, name)
					target := names[(i+1+r.IntN(len(names)-1))%len(names)]
					after := time.Duration(r.IntN(200)) * time.Millisecond
					wg.Go(func() {
						time.Sleep(after)
						_, err := c.tryJoin(name, target)
						if err != nil && !errors.Is(err, partition.ErrUnavailable) && !errors.Is(err, admin.ErrConflict) {
							t.Errorf("%s joins %s: %v", name, target, err)
						}
					})
				}
				wg.Wait()
				c.awaitDone(names)
				for _, name := range names {
					c.awaitOneMap(c.members(c.node(name).membership().Record.Cluster))
					if !slices.ContainsFunc(names, func(at string) bool { return c.get(at, "of "+name) == name }) {
						t.Errorf("what %s brought is nowhere", name)
					}
				}
			})
		})
	}
}

func TestTenJoinsAndLeavesAtOnce(t *testing.T) {
	t.Parallel()
	s := harness.Seed(t)
	inBubble(t, func(c *cluster) {
		names := numbered("n", 11)
		c.startAll(names...)
		members, joiners := names[:6], names[6:]
		leavers, stay := members[:4], append(slices.Clone(members[4:]), joiners...)
		stay = stay[:6] // the last one leaves again
		leavers = append(slices.Clone(leavers), joiners[4])
		for _, name := range members[1:] {
			c.join(name, "n1")
		}
		data := numbered("k", 40)
		for _, k := range data {
			c.put("n1", k, k)
		}
		for _, name := range joiners {
			c.put(name, "of "+name, name)
		}
		c.net.slow(2 * time.Millisecond)
		w := startWorkload(c, s, workPause, members[4:]...)
		var wg sync.WaitGroup
		r := rand.New(rand.NewPCG(s, 600))
		for _, name := range joiners {
			targets := slices.Clone(members)
			r.Shuffle(len(targets), func(i, j int) { targets[i], targets[j] = targets[j], targets[i] })
			wg.Go(func() {
				if _, err := c.tryJoin(name, targets...); err != nil {
					t.Errorf("%s joins: %v", name, err)
				}
			})
		}
		for _, name := range leavers[:4] {
			wg.Go(func() {
				if err := c.node(name).Leave(c.t.Context(), false); err != nil {
					t.Errorf("%s leaves: %v", name, err)
				}
			})
		}
		wg.Wait()
		c.leave(leavers[4])
		w.end()
		for _, err := range w.failed {
			t.Errorf("failed: %v", err)
		}
		c.awaitOneMap(stay)
		for _, k := range data {
			c.expect(k, k, stay...)
		}
		for _, name := range joiners {
			c.expect("of "+name, name, stay...)
		}
		for _, name := range leavers {
			c.peers(name)
		}
	})
}

// Two nodes join each other. One has added the other, which takes long to come. The first one must wait,
// because if it left, the other would be alone.
func TestANodeThatHasBeenJoinedMeanwhileWaitsForWhoIsComing(t *testing.T) {
	inBubble(t, func(c *cluster) {
		cut := &raftCut{open: make(map[*raftCutConn]bool)}
		names := []string{"a", "b"}
		for _, name := range names {
			c.start(name, cut.option)
			c.put(name, "of "+name, name)
		}
		c.net.slow(10 * time.Millisecond)
		var joins sync.WaitGroup
		for i, name := range names {
			joins.Go(func() {
				if _, err := c.tryJoin(name, names[1-i]); err != nil {
					t.Errorf("%s joins %s: %v", name, names[1-i], err)
				}
			})
		}
		c.eventually(time.Minute, "added", func() error {
			for _, name := range names {
				if m := c.node(name).Ring(); m != nil && len(m.Peers) == 2 {
					return nil
				}
			}
			return errors.New("both stand alone")
		})
		cut.silence("a:1")
		time.Sleep(longRunning) // until it is down
		cut.silence("")
		joins.Wait()
		c.awaitOneMap(names)
		for _, name := range names {
			c.expect("of "+name, name, names...)
		}
	})
}
