//go:build e2e

package sdk_test

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// correction describes a call whose result in the last release was wrong or unsafe. Only these calls may behave differently
// in the current client.
type correction struct {
	call, today string // regular expressions
	wrong       string // what the release did
}

// corrections lists the allowed differences for each test script.
var corrections = map[string][]correction{
	"calls.py": {
		{`'delete', key, x`, `^refused: .* cannot compare a value`, "deleted any value"},
		{`^table.update`, `for \d+ s$`, "dropped the TTL"},
		{`(wait|timeout)=x.* with True$`, `^refused`, "took a flag for a wait of one second"},
	},
	"calls.mjs": {
		{`'delete', key, value: x`, `^refused: .* cannot compare a value`, "deleted any value"},
		{`^table.update`, `for \d+ s$`, "dropped the TTL"},
		{`(wait|timeout): x.* with (true|null|'')$`, `^refused`, "waited for a second or not at all, where no limit may be meant"},
		{`^table.(get|count|batch)\(.*, x\) with| with signal$`, `^refused: .* is not an option`, "ignored the options"},
	},
}

// TestSDKResultsMatchReleasedClients makes the same calls with the last release's client and with today's. Unless the release
// refused a call, its result and what it stores must be the same.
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
				works[form] = works[form] || !isRefused
				if isRefused || then == today[call] {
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
					t.Errorf("the release refuses %s with every argument, so nothing is compared", form)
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

func lastRelease(t *testing.T) (commit string) {
	t.Helper()
	releases := harness.Releases(t)
	return releases[len(releases)-1]
}
