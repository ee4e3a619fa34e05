//go:build e2e

package sessions_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// The subtests share a deployment, which takes longer to set up than most of them to run.
func TestDjangoAndExpressStoresWork(t *testing.T) {
	d := deploy(t)

	t.Run("Django's engine", func(t *testing.T) { d.run(t, d.python, "engine_test.py") })
	for _, release := range []string{"4.2", "6.0"} {
		t.Run("Django's cache in "+release, func(t *testing.T) { d.run(t, pythonOf(t, "django-admin@"+release), "cache_test.py") })
	}
	t.Run("Express's stores", func(t *testing.T) { d.run(t, "node", "stores_test.mjs", harness.DeadAddress(t)) })
	t.Run("Express's types", func(t *testing.T) {
		d.run(t, "tsc", "--strict", "--noEmit", "--skipDefaultLibCheck", "--module", "node16", "--types", "express", "types.mts", "types.cts")
	})
	t.Run("Jest loads the stores", func(t *testing.T) { d.run(t, "jest", "--cacheDirectory", "jest-cache", "commonjs.test.js") })
	t.Run("a bundle mixes import and require", d.testBundle)

	for _, s := range d.sites {
		t.Run(s.name+"/a slow request cannot undo a logout", s.testSlowRequestCannotUndoLogout)
		t.Run(s.name+"/limits are exact", s.testLimitsAreExact)
		t.Run(s.name+"/a retry succeeds after Retry-After", s.testRetryAfter)
	}

	t.Run("pages survive the failure of one node", d.testFailover)
	t.Run("an outage logs nobody out", d.testOutage)
}

// testBundle checks that import and require yield the same classes. With --conditions, esbuild resolves require to the
// CommonJS entry, as file tracers do, and must find the ES module from there.
func (d *deployment) testBundle(t *testing.T) {
	for _, flag := range []string{"--minify", "--conditions=production"} {
		d.run(t, "esbuild", "--bundle", "--platform=node", "--log-level=error", "--outfile=bundle.cjs", flag, "mixed.js")
		if got, want := d.run(t, "node", "bundle.cjs"), "one copy\n"; got != want {
			t.Errorf("%s: got %q, want %q", flag, got, want)
		}
	}
}

func (s site) testSlowRequestCannotUndoLogout(t *testing.T) {
	for variant := range logoutVariants {
		must(t, s.logOutDuringSlowPage(variant))
	}
}

const logoutVariants = 4 // two servers, and two things that the slow page does

// logOutDuringSlowPage logs a new user in. A slow page has loaded the session when the user logs out at the other server.
// Then it renews or changes the session.
func (s site) logOutDuringSlowPage(variant int) error {
	wantStatus := map[string]int{"Django": http.StatusBadRequest, "Express": http.StatusOK}[s.name]
	server, other := s.servers[variant%2], s.servers[1-variant%2]
	then := []string{"renew", "change"}[variant/2]

	v := &visitor{site: s}
	if err := v.expect(server, "/enter?user=leaver", "welcome"); err != nil {
		return err
	}
	thief := *v // who keeps the cookie

	resp, err := v.post(server, fmt.Sprintf("/slow?meanwhile=http://%s/leave&then=%s", other.Address(), then))
	if resp.Status != wantStatus {
		return fmt.Errorf("%s, a slow page that does a %s: got status %d, %v, want %d", s.name, then, resp.Status, err, wantStatus)
	}
	return errors.Join(v.expect(server, "/user", "nobody"), thief.expect(server, "/user", "nobody"))
}

func (s site) testLimitsAreExact(t *testing.T) {
	const callersPerServer, callsEach = 8, 10

	for path, limit := range map[string]int64{"/login": 10, "/hundred": 100} {
		var admitted atomic.Int64
		must(t, harness.Concurrently(slices.Repeat(s.servers[:], callersPerServer), func(server *harness.Client) error {
			for range callsEach {
				resp, err := (&visitor{}).post(server, path)
				if err == nil {
					admitted.Add(1)
				} else if resp.Status != http.StatusTooManyRequests {
					return err
				}
			}
			return nil
		}))

		if admitted.Load() != limit {
			t.Errorf("%s admitted %d requests, want %d", path, admitted.Load(), limit)
		}
	}
}

// The page admits one request in 1.45 s, which a node rounds down.
func (s site) testRetryAfter(t *testing.T) {
	v := &visitor{site: s}
	var resp harness.Response
	harness.Await(t, time.Minute, "a request is refused", func() (err error) {
		if resp, err = v.post(s.servers[0], "/one"); resp.Status != http.StatusTooManyRequests {
			return fmt.Errorf("got status %d, %v", resp.Status, err)
		}
		return nil
	})

	seconds, err := strconv.Atoi(resp.Header.Get("Retry-After"))
	must(t, err)
	time.Sleep(time.Duration(seconds) * time.Second)
	must(t, v.expect(s.servers[1], "/one", "nobody"))
}

func (d *deployment) testFailover(t *testing.T) {
	const visitorsPerSite = 6
	awaitProgress := keepBrowsing(t, d.logIn(t, visitorsPerSite))
	awaitProgress()

	express := d.sites[1]
	t.Log("freeze")
	express.awaitMultiplexing(t)
	must(t, d.nodes[0].Freeze())
	awaitProgress()
	must(t, d.nodes[0].Thaw())
	d.awaitHealthy(t)

	t.Log("kill")
	express.awaitMultiplexing(t)
	d.nodes[1].Kill()
	awaitProgress()
	d.nodes[1].Restart()
	d.awaitHealthy(t)

	t.Log("rolling restart")
	for _, n := range d.nodes {
		express.awaitMultiplexing(t)
		must(t, n.Stop())
		awaitProgress()
		n.Restart()
		d.awaitHealthy(t)
	}
	awaitProgress()
}

// awaitMultiplexing waits until each server of Express merges all its calls for as long as a visitor browses. A table begins
// to merge only after some calls to a node, and the next fault must hit merged ones.
func (s site) awaitMultiplexing(t *testing.T) {
	t.Helper()
	v := s.logIn(t)
	for _, server := range s.servers {
		harness.Await(t, time.Minute, "Express merges its calls", func() error {
			must(t, v.browse())
			return (&visitor{site: s}).expect(server, "/unmerged", "0")
		})
	}
}

// keepBrowsing lets the visitors browse, and others log out, until the test ends. The function that it returns waits for a
// whole round of each.
func keepBrowsing(t *testing.T, visitors []*visitor) (awaitProgress func()) {
	rounds := make([]atomic.Int64, len(visitors))
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)

	for i, v := range visitors {
		wg.Go(func() {
			for t.Context().Err() == nil {
				if err := errors.Join(v.browse(), v.site.logOutDuringSlowPage(i%logoutVariants)); err != nil {
					t.Error(err)
				}
				rounds[i].Add(1)
				time.Sleep(100 * time.Millisecond)
			}
		})
	}

	return func() {
		for i := range rounds {
			rounds[i].Store(0)
		}
		for i := range rounds {
			harness.Await(t, time.Minute, "the visitors go on", func() error {
				if rounds[i].Load() < 2 { // The first may have begun earlier.
					return fmt.Errorf("a visitor of %s hangs", visitors[i].site.name)
				}
				return nil
			})
		}
	}
}

func (d *deployment) testOutage(t *testing.T) {
	visitors := d.logIn(t, 2) // one for each server
	wantStatus := map[string]int{"Django": http.StatusInternalServerError, "Express": http.StatusServiceUnavailable}

	d.nodes[0].Kill()
	d.nodes[1].Kill()
	time.Sleep(2 * time.Second) // The last node serves reads until its lease of 1.2 s has ended.

	// A visitor gives up long before the default timeout of a Table.
	var wg sync.WaitGroup
	defer wg.Wait() // also if the test ends early
	for i, v := range visitors {
		wg.Go(func() {
			if resp, err := v.post(v.site.servers[i%2], "/user"); resp.Status != wantStatus[v.site.name] {
				t.Errorf("%s: got status %d, %v, want %d", v.site.name, resp.Status, err, wantStatus[v.site.name])
			}
		})
	}
	d.run(t, d.python, "cache_outage_test.py")
	wg.Wait()

	d.nodes[0].Restart()
	d.nodes[1].Restart()
	d.awaitHealthy(t)
	must(t, harness.Concurrently(visitors, (*visitor).browse))
	d.checkIDsAreHidden(t, visitors)
}

// checkIDsAreHidden searches the data, the access logs, and the errors that the web servers have logged.
func (d *deployment) checkIDsAreHidden(t *testing.T, visitors []*visitor) {
	t.Helper()
	records, err := d.nodes[0].List("")
	must(t, err)
	var nodeLogs string
	for _, n := range d.nodes {
		nodeLogs += n.Log()
	}

	for place, text := range map[string]string{
		"the records":           fmt.Sprint(records),
		"the nodes' logs":       nodeLogs,
		"the web servers' logs": d.run(t, "sh", "-c", "cat *.log"),
	} {
		for _, v := range visitors {
			if strings.Contains(text, v.sessionID()) {
				t.Errorf("%s: %s have the ID %s", v.site.name, place, v.sessionID())
			}
			if key := fmt.Sprintf("%x", sha256.Sum256([]byte(v.sessionID()))); !strings.Contains(text, key) {
				t.Errorf("%s: %s lack the hash %s", v.site.name, place, key)
			}
		}
	}
}

// logIn returns new users of all sites.
func (d *deployment) logIn(t *testing.T, perSite int) []*visitor {
	t.Helper()
	var visitors []*visitor
	for _, s := range d.sites {
		for range perSite {
			visitors = append(visitors, s.logIn(t))
		}
	}
	return visitors
}
