package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/harness"
)

// endings are ways in which all nodes of a cluster end. Each returns what starts one of them again.
var endings = []struct {
	name string
	end  func(m *machines, names []string) (start func(name string))
	// together is true if they end at one moment, so that every partition has all its copies in sync.
	together bool
}{
	{"all are stopped, as a loop in a shell does", inTurn(20*time.Millisecond, (*machines).stop), true},
	{"all are killed at once", (*machines).kill, true},
	{"one is stopped after the other", inTurn(7*time.Second, (*machines).stop), false},
	{"one is stopped after the other, with minutes between them", inTurn(time.Minute, (*machines).stop), false},
	{"some are stopped, the others killed", inTurn(4*time.Second, (*machines).stop, (*machines).kill), false},
}

// inTurn begins to end one node after the other with a pause between them, in each of these ways in turn.
func inTurn(pause time.Duration, ways ...func(*machines, []string) func(string)) func(*machines, []string) func(string) {
	return func(m *machines, names []string) func(name string) {
		starts := make([]func(string), len(names))
		var ending sync.WaitGroup
		for i, name := range names {
			ending.Go(func() {
				begun := time.Now()
				starts[i] = ways[i%len(ways)](m, []string{name})
				if time.Since(begun) >= stopTimeout {
					m.c.t.Errorf("%s waited for other nodes until its time was over", name)
				}
			})
			time.Sleep(pause)
		}
		ending.Wait()
		return func(name string) { starts[slices.Index(names, name)](name) }
	}
}

// majorities returns every smallest majority of the names.
func majorities(names []string) (all [][]string) {
	for bits := range 1 << len(names) {
		var some []string
		for i, name := range names {
			if bits>>i&1 == 1 {
				some = append(some, name)
			}
		}
		if len(some) == len(names)/2+1 {
			all = append(all, some)
		}
	}
	return all
}

// All nodes have ended, in any way. Whichever majority comes back, it serves.
func TestAnyMajorityServesAgainAfterAllHaveEnded(t *testing.T) {
	for _, count := range []int{2, 3, 5} {
		for _, how := range endings {
			t.Run(fmt.Sprintf("%d nodes, %s", count, how.name), func(t *testing.T) {
				t.Parallel()
				dir := memoryDir(t)
				inBubble(t, func(c *cluster) {
					names := numbered("n", count)
					m := startMachines(c, dir, names...)
					c.joinFirst(names)
					all := majorities(names)
					for round, back := range all[:min(len(all), rounds(3, len(all)))] {
						c.awaitOneMap(names)
						if count > 2 {
							c.awaitVoters(names)
						}
						value := fmt.Sprint("round ", round)
						for _, key := range c.keyOfEach() {
							c.put("n1", key, value)
						}
						order := slices.Concat(names[round%count:], names[:round%count])
						start := how.end(m, order)
						for _, name := range back {
							start(name)
						}
						c.expectServed(back, value, how.together)
						for _, name := range names {
							if !slices.Contains(back, name) {
								start(name)
							}
						}
						for _, name := range names {
							c.awaitReady(c.node(name))
						}
					}
				})
			})
		}
	}
}

// All nodes are told to stop while clients write. Some end first, and the others must not wait for the copies
// there.
func TestAllNodesStopSoonWhileClientsWrite(t *testing.T) {
	dir := memoryDir(t)
	inBubble(t, func(c *cluster) {
		names := numbered("n", 5)
		m := startMachines(c, dir, names...)
		c.joinFirst(names)
		c.awaitOneMap(names)
		c.awaitVoters(names)
		client := http.Client{Transport: &http.Transport{
			DisableKeepAlives: true,
			DialContext: func(ctx context.Context, _, to string) (net.Conn, error) {
				return c.net.station("client:1").dial(ctx, to)
			},
		}}
		stopped := make(chan struct{})
		for i := range 5 {
			c.tasks.Go(func() {
				for n := 0; ; n++ {
					select {
					case <-stopped:
						return
					case <-time.After(10 * time.Millisecond):
					}
					url := fmt.Sprintf("http://%s:1/db/%d-%d", names[(i+n)%len(names)], i, n)
					if resp, err := client.Post(url, "text/plain", strings.NewReader("v")); err == nil {
						resp.Body.Close()
					}
				}
			})
		}
		begun := time.Now()
		inTurn(50*time.Millisecond, (*machines).stop)(m, names)
		close(stopped)
		if took := time.Since(begun); took > stopTimeout/2 {
			t.Errorf("the nodes took %v to stop", took)
		}
	})
}

// All nodes start again at new addresses, as containers do. If no node is where another one was, they have to
// be told.
func TestAllNodesMayStartAgainAtNewAddresses(t *testing.T) {
	const three, five = "10.0.0.1:1 10.0.0.2:1 10.0.0.3:1", "10.0.0.1:1 10.0.0.2:1 10.0.0.3:1 10.0.0.4:1 10.0.0.5:1"
	tests := []struct {
		name     string
		old, now string // addresses of n1, n2, ...
		join     string // contacts that each node is started with
		told     string // contacts that n1 is told with dht join, later
	}{
		{"each is told of all", "a:1 b:1 c:1", three, three, ""},
		{"each is told of one, which lacks the end of the log", "a:1 b:1 c:1 d:1 e:1", five, "10.0.0.1:1", ""},
		{"a name stands for all", "a:1 b:1 c:1 d:1 e:1", five, "all:1", ""},
		{"one is told of the others", "a:1 b:1 c:1", three, "", "10.0.0.2:1 10.0.0.3:1"},
		{"they have changed places", "a:1 b:1 c:1", "b:1 c:1 a:1", "", ""},
		{"one is where another one was", "a:1 b:1 c:1 d:1 e:1", "b:1 v:1 w:1 x:1 y:1", "b:1", ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			dir := memoryDir(t)
			inBubble(t, func(c *cluster) {
				old, now := strings.Fields(tt.old), strings.Fields(tt.now)
				ctx, cancel := timeout(10 * time.Minute)
				defer cancel()
				names := numbered("n", len(old))
				m := newMachines(c, dir, names...)
				for i, name := range names {
					m.open(name, c.at(old[i]))
					c.awaitReady(c.node(name))
					if i > 0 {
						if _, err := c.node(name).Join(ctx, contactsAt(old[0])); err != nil {
							c.t.Fatal(err)
						}
					}
				}
				c.awaitOneMap(names)
				c.put("n1", "k", "v")
				inTurn(7*time.Second, (*machines).stop)(m, names)
				addresses := make(map[string]string)
				c.hosts = make(map[string][]netip.Addr)
				for i, name := range names {
					addresses[name] = now[i]
					if ip, err := netip.ParseAddrPort(now[i]); err == nil {
						c.hosts["all"] = append(c.hosts["all"], ip.Addr())
					}
				}
				for i, name := range names {
					m.open(name, c.at(now[i]), func(cfg *Config) { cfg.Join = contactsAt(tt.join) })
				}
				if tt.told != "" {
					c.awaitLost("n1") // no operator thinks of it earlier
					report, err := c.node("n1").Join(ctx, contactsAt(tt.told))
					if err != nil || !report.AlreadyMember {
						c.t.Fatalf("join: got %+v, %v, want a member", report, err)
					}
				}
				for _, name := range names {
					c.awaitReady(c.node(name))
					c.expect("k", "v", name)
				}
				for _, name := range names {
					c.expectAddresses(name, addresses)
				}
			})
		})
	}
}

func contactsAt(addresses string) (contacts []admin.Contact) {
	for _, a := range strings.Fields(addresses) {
		contacts = append(contacts, admin.Contact{Address: a})
	}
	return contacts
}

// expectServed waits until these nodes serve every partition, or only those that have a copy there in sync.
func (c *cluster) expectServed(names []string, value string, all bool) {
	c.t.Helper()
	for _, name := range names {
		c.eventually(time.Minute, "in the cluster", func() error {
			if why := c.node(name).whyNotServing(); why != "" {
				return errors.New(why)
			}
			return nil
		})
	}
	var asked sync.WaitGroup
	for p, key := range c.keyOfEach() {
		row := c.node(names[0]).Ring().Table[p]
		here := slices.ContainsFunc(names, func(name string) bool {
			return slices.Contains(row.InSync, c.node(name).membership().Record.Node)
		})
		if !here && !all {
			continue
		}
		asked.Go(func() {
			for _, name := range names {
				if got, err := read(c.t.Context(), c.node(name), key); err != nil || got != value {
					c.t.Errorf("partition %d, in sync at %v, through %s: got %q, %v; want %q", p, row.InSync, name, got, err, value)
				}
			}
			c.eventually(time.Minute, "written", func() error {
				o := carryOut(c.node(names[0]), request{kind: put, key: key, value: value})
				if errors.Is(o.err, partition.ErrUnknown) {
					return nil
				}
				return o.err
			})
		})
	}
	asked.Wait()
}

// Releases may be mixed while nodes get a newer one in turn. Once all have it there is no way back.
func TestNodesGetANewReleaseOneAfterTheOther(t *testing.T) {
	t.Parallel()
	dirs := map[string]string{"p1": t.TempDir(), "p2": t.TempDir()}
	const last, next = partition.NewestLevel, partition.NewestLevel + 1
	inBubble(t, func(c *cluster) {
		of := func(name string, level partition.Level) func(*Config) {
			return func(cfg *Config) { cfg.DataDir, cfg.Level = dirs[name], level }
		}
		c.start("p1", of("p1", last))
		c.start("p2", of("p2", last))
		c.join("p2", "p1")
		c.put("p1", "k", "v")
		for i, name := range []string{"p1", "p2"} {
			c.stop(name)
			c.start(name, of(name, next))
			c.expect("k", "v", "p1", "p2")
			if got, want := c.node(name).Ring().Level, last+partition.Level(i); got != want {
				t.Errorf("after %d new releases level %d is in use, want %d", i+1, got, want)
			}
		}
		c.start("p3")
		if _, err := c.tryJoin("p3", "p1"); err == nil || !strings.Contains(err.Error(), fsm.ErrOldRelease.Error()) {
			t.Errorf("an old release joins: %v, want ErrOldRelease", err)
		}
		c.stop("p2")
		n := c.open("p2", of("p2", last))
		errIs(t, n.Wait(), fsm.ErrOldRelease)
	})
}

// TestASecretComesAndChangesWhileClientsWork takes a cluster from no secret to a first one, and then to a
// second one.
func TestASecretComesAndChangesWhileClientsWork(t *testing.T) {
	t.Parallel()
	s := harness.Seed(t)
	dir := memoryDir(t)
	const first, second = "the first secret of all", "the one that comes after it"
	inBubble(t, func(c *cluster) {
		names := numbered("n", 3)
		m := startMachines(c, dir, names...)
		c.joinFirst(names)
		c.net.slow(3 * time.Millisecond)
		w := startWorkload(c, s, workPause, names...)
		files := make(map[string]string)
		write := func(name, text string) {
			if err := os.WriteFile(files[name], []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		for _, name := range names {
			files[name] = filepath.Join(t.TempDir(), "secret")
			write(name, first)
		}
		for _, plain := range []bool{true, false} {
			for _, name := range names {
				w.use(slices.DeleteFunc(slices.Clone(names), func(other string) bool { return other == name }))
				m.stop([]string{name})
				m.open(name, func(cfg *Config) { cfg.SecretFile, cfg.Plain = files[name], plain })
				m.release(name)
				c.awaitReady(c.node(name))
				w.use(names)
			}
		}
		for _, text := range []string{first + "\n" + second, second + "\n" + first, second} {
			for _, name := range names {
				write(name, text)
				time.Sleep(3 * time.Second) // then no connection is left that was made with a secret that is gone
				for _, name := range names {
					c.awaitReady(c.node(name))
				}
			}
		}
		w.end()
		for _, err := range w.failed {
			t.Errorf("failed: %v", err)
		}
		c.awaitOneMap(names)
		w.expectOnce(names...)
	})
}

// The nodes first trust the new authority, too, then show its certificates, and then trust no other one.
func TestAnotherAuthorityComesWhileClientsWork(t *testing.T) {
	t.Parallel()
	s := harness.Seed(t)
	inBubble(t, func(c *cluster) {
		names, before, after := numbered("n", 3), harness.NewCA(t), harness.NewCA(t)
		dirs := make(map[string]string)
		give := func(name string, issuer *harness.CA, trusted ...*harness.CA) {
			issuer.Issue("node", time.Hour)
			var authorities []byte
			for _, a := range trusted {
				authorities = append(authorities, a.Read("ca.crt")...)
			}
			for file, text := range map[string][]byte{"tls.crt": issuer.Read("node.crt"), "tls.key": issuer.Read("node.key"), "ca.crt": authorities} {
				if err := os.WriteFile(filepath.Join(dirs[name], file), text, 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}
		for _, name := range names {
			dirs[name] = t.TempDir()
			give(name, before, before)
			c.start(name, func(cfg *Config) { cfg.NodeCerts = dirs[name] })
		}
		c.joinFirst(names)
		w := startWorkload(c, s, workPause, names...)
		for _, step := range [][]*harness.CA{{before, before, after}, {after, before, after}, {after, after}} {
			for _, name := range names {
				give(name, step[0], step[1:]...)
				time.Sleep(3 * time.Second) // then no connection is left that was made with what counts no more
			}
		}
		w.end()
		for _, err := range w.failed {
			t.Errorf("failed: %v", err)
		}
		c.awaitOneMap(names)
		w.expectOnce(names...)
	})
}
