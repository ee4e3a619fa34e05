//go:build e2e

package sdk_test

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// correction describes a call for which a released client gave a wrong result. Only these calls may behave differently
// in the current client.
type correction struct {
	call, today string // regular expressions
	wrong       string // what the release did
}

// corrections lists the allowed differences for each test script.
var corrections = map[string][]correction{
	"calls.py": {
		{`(ttl=x|renew\(key, x).* with True$`, `^refused`, "took a flag for a TTL of one second"},
		{`'put'.*ttl=x.* with 0$`, `^refused`, "stored a value for ever whose time was up"},
		{`version=x.* with (''|False)$`, `^refused`, "reported a conflict that no retry could end"},
		{`version=x.* with (b'%d' % version|'\*')$`, `^(a version|True|None);`, "failed a condition that held"},
		{`media_type=x.* with Word|(keys|records|count)\(x.* with (Enum|False)`, `as text/csv|^('a/k'|1;|True;)`,
			"sent the name of an Enum's member, or of False, as text"},
		{` with Shop\(\)$`, `^'n@shop`, "locked a key outside the namespace of the subclass"},
	},
	"calls.mjs": {
		{`batch.*put, ttl: x.* with true$`, `^refused`, "took a flag for a TTL of one second"},
		{`batch.*put, ttl: x.* with (0|NaN)$`, `^refused`, "stored a value for ever whose time was up or miscalculated"},
		{`batch.*put, ttl: x.* with '(keep|.*[smd])'$`, `^number.* for \d+ s$`, "dropped the TTL"},
		{`batch\(\[put\], x.* with .*(ttl: 500|idempotencyKey)`, `^refused`, "ignored the option"},
		{`version: x.* with (''|null)$`, `^refused`, "dropped the condition, or reported a conflict that no retry could end"},
		{`version: x.* with '\*'$`, `^(number|boolean true|undefined)`, "failed a condition that held"},
		{`add\(key, x\) with (1e18|2 \*\*)`, `^refused`, "returned a rounded sum"},
		{` with '\\ud83d'$`, `^refused`, "stored U+FFFD"},
		{`put, value: x.* with undefined$`, `^refused`, "stored an empty value for a missing one"},
	},
}

// TestSDKResultsMatchReleasedClients makes the same calls with every released client and with today's. Unless the release
// refused a call, its result and what it stores must be the same.
func TestSDKResultsMatchReleasedClients(t *testing.T) {
	t.Parallel()
	releases := releasedClients(t)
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
			for _, release := range releases {
				for call, then := range outcomes(release.folder, release.commit) {
					isRefused := strings.HasPrefix(then, "refused")
					form, _, _ := strings.Cut(call, " with ")
					works[form] = works[form] || !isRefused
					if isRefused || then == today[call] {
						continue
					}

					i := slices.IndexFunc(corrected, func(c correction) bool { return c.explains(call, today[call]) })
					if i < 0 {
						t.Errorf("%s\n%s: %s\n  today: %s", call, release.commit, then, today[call])
						continue
					}
					needed[corrected[i]] = true
				}
			}

			for _, c := range corrected {
				if !needed[c] {
					t.Errorf("no release differs from today's client in that it %s: %s", c.wrong, c.call)
				}
			}
			for form, ok := range works {
				if !ok {
					t.Errorf("every release refuses %s with every argument, so nothing is compared", form)
				}
			}
		})
	}
}

func (c correction) explains(call, today string) bool {
	return regexp.MustCompile(c.call).MatchString(call) && regexp.MustCompile(c.today).MatchString(today)
}

// A job in a queue may hold a Table, and the worker that takes it may have an older or a newer client.
func TestPickledPythonClientLoadsInOtherVersions(t *testing.T) {
	t.Parallel()
	releases := releasedClients(t)
	clients := []string{packagedClients(t), servedClients(t)}
	for _, release := range releases[len(releases)-2:] {
		clients = append(clients, release.folder)
	}
	env := []string{"DHT_ADDR=" + harness.Start(t, "peer1", "--partitions", "4").Address()}

	for _, writer := range clients {
		pickled := runScript(t, writer, env, "pickled.py")
		for _, reader := range clients {
			runScript(t, reader, env, "pickled.py", string(pickled))
		}
	}
}

// release is a folder with the clients of a commit.
type release struct{ commit, folder string }

// releasedClients returns each release that has changed the clients, the newest last.
func releasedClients(t *testing.T) (all []release) {
	t.Helper()
	const (
		firstWithClients = "43ef908c2c75e7653c0ab64d5262f3090f8e5a02"
		firstOfLevel5    = "9655c150248b39c3ae65e04f2e33d7e25d26639f" // harness.Releases has only the last of each level
		lastInOneFile    = "55cedf5e005116f80fbc1f766b45716c72b93f96"
	)
	commits := harness.Releases(t)
	commits = append([]string{firstOfLevel5}, commits[slices.Index(commits, firstWithClients):]...)
	recent := slices.Index(commits, lastInOneFile)

	var previous map[string]string
	for _, commit := range commits[:recent] {
		files := map[string]string{
			"dht.py":  harness.FileOfCommit(t, commit, "dht.py"),
			"dht.mjs": harness.FileOfCommit(t, commit, "dht.js"),
		}
		if maps.Equal(files, previous) {
			continue
		}
		previous = files
		folder := harness.Dir(t, "release")
		for name, text := range files {
			must(t, os.WriteFile(filepath.Join(folder, name), []byte(text), 0o600))
		}
		all = append(all, release{commit[:7], folder})
	}

	for _, commit := range commits[recent:] {
		all = append(all, release{commit[:7], linkClients(t, harness.SourceOfCommit(t, commit), "dht.js")})
	}
	return all
}
