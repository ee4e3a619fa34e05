//go:build e2e

package sdk_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// correction describes a call whose result in the last release was wrong or unsafe, or that it refused without need. Only these
// calls may behave differently in the current client.
type correction struct {
	call, today string // regular expressions
	wrong       string // what the release did
}

// corrections lists the allowed differences for each test script.
var corrections = map[string][]correction{
	"calls.py":  {},
	"calls.mjs": {},
}

// TestSDKResultsMatchReleasedClients makes the same calls with the last release's client and with today's. Unless both
// refuse a call, its result and what it stores must be the same.
func TestSDKResultsMatchReleasedClients(t *testing.T) {
	t.Parallel()
	released := releasedClients(t)
	for script, corrected := range corrections {
		t.Run(script, func(t *testing.T) {
			t.Parallel()
			env := []string{"DHT_ADDR=" + harness.Start(t, "peer1", "--partitions", "4").Address()}
			outcomes := func(clients, prefix string) (byCall map[string]string) {
				must(t, json.Unmarshal(runScript(t, clients, env, script, "of-"+prefix), &byCall))
				return byCall
			}

			today := outcomes(servedClients(t), "today")
			forms := map[string]string{"package": packagedClients(t)}
			if script == "calls.mjs" {
				forms["merging"] = muxClient(t)
			}
			for form, clients := range forms {
				for call, got := range outcomes(clients, form) {
					if got != today[call] {
						t.Errorf("%s\n    %s: %s\nserved file: %s", call, form, got, today[call])
					}
				}
			}

			needed := make(map[correction]bool)
			works := make(map[string]bool) // by call without its argument
			for call, then := range outcomes(released, "release") {
				isRefused := strings.HasPrefix(then, "refused")
				form, _, _ := strings.Cut(call, " with ")
				works[form] = works[form] || !strings.HasPrefix(today[call], "refused")
				if then == today[call] || (isRefused && strings.HasPrefix(today[call], "refused")) {
					continue
				}

				i := slices.IndexFunc(corrected, func(c correction) bool { return c.explains(call, today[call]) })
				if i < 0 {
					t.Errorf("%s\nrelease: %s\n  today: %s", call, then, today[call])
					continue
				}
				needed[corrected[i]] = true
			}

			for _, c := range corrected {
				if !needed[c] {
					t.Errorf("the release does not differ from today's client in that it %s: %s", c.wrong, c.call)
				}
			}
			for form, ok := range works {
				if !ok {
					t.Errorf("the client refuses %s with every argument, so nothing is compared", form)
				}
			}
		})
	}
}

func (c correction) explains(call, today string) bool {
	return regexp.MustCompile(c.call).MatchString(call) && regexp.MustCompile(c.today).MatchString(today)
}

// releasedClients returns a folder with the Python and JavaScript clients of the last release.
func releasedClients(t *testing.T) string {
	t.Helper()
	return linkClients(t, harness.SourceOfCommit(t, lastRelease(t)), "dht.js")
}

// clientsFor returns a folder with the drivers in the directory programs, and with the clients of a module. The Go driver is the
// module's own, because a change of the Go API that the changelog lists can stop an older one from compiling.
func clientsFor(t *testing.T, programs, module string) string {
	t.Helper()
	folder := linkClients(t, module, "dht.js")
	for _, name := range []string{"driver.py", "driver.mjs"} {
		text, err := os.ReadFile(filepath.Join(programs, name))
		must(t, err)
		must(t, os.WriteFile(filepath.Join(folder, name), text, 0o600))
	}

	must(t, buildWithClientOf(module, "tests/e2e/sdk/testdata/driver.go", folder))
	return folder
}

func lastRelease(t *testing.T) (commit string) {
	t.Helper()
	releases := harness.Releases(t)
	return releases[len(releases)-1]
}
