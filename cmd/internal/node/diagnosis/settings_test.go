package diagnosis

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// statusWithSettings returns the status of the nodes d, c, b and a, which report the given settings in that order. Any
// remaining nodes do not respond.
func statusWithSettings(settings ...status.Settings) *status.Status {
	m := &partition.Map{Peers: []partition.Peer{{ID: 1, Name: "d"}, {ID: 2, Name: "c"}, {ID: 3, Name: "b"}, {ID: 4, Name: "a"}}}
	reports := make(map[partition.NodeID]*status.NodeReport)
	for i, s := range settings {
		reports[m.Peers[i].ID] = &status.NodeReport{Serving: true, Settings: s}
	}
	return OfCluster(Observation{View: health.View{Map: m}, Reports: reports}, func(string) bool { return true })
}

func TestNotesNameEachDifferingSettingAndItsGroups(t *testing.T) {
	size := func(value string) status.Settings { return status.Settings{status.SettingMaxValue: value} }
	for name, c := range map[string]struct {
		nodes []status.Settings
		want  []string
	}{
		"an older node and a silent node": {[]status.Settings{size("1"), nil, size("1")}, nil},
		"three values": {
			[]status.Settings{size("1"), size("2"), size(""), size("2")}, []string{"nodes differ in --max-value: a, c versus b versus d"},
		},
		"a setting of a later release": {[]status.Settings{{"new": "1"}, {"new": "2"}, nil}, []string{"nodes differ in new: c versus d"}},
	} {
		var got []string
		for _, note := range statusWithSettings(c.nodes...).Notes {
			finding, _, _ := strings.Cut(note, "; ")
			got = append(got, finding)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestStatusContainsNoFingerprint(t *testing.T) {
	first, second := status.Settings{status.SettingTokens: "fingerprint1"}, status.Settings{status.SettingTokens: "fingerprint2"}
	lone := status.NodeStatus{NodeReport: &status.NodeReport{Settings: first}}

	for _, s := range []*status.Status{statusWithSettings(first, second), OfLoneNode(1, lone, func(string) bool { return true })} {
		if text, err := json.Marshal(s); err != nil || strings.Contains(string(text), "fingerprint") {
			t.Errorf("got %s and error %v, want a status without fingerprints", text, err)
		}
	}
}

func TestNoteOnDifferingTokensSaysThatRequestsCanFailNow(t *testing.T) {
	notes := statusWithSettings(status.Settings{status.SettingTokens: "1"}, status.Settings{status.SettingTokens: "2"}).Notes
	if want := "a request that one node accepts can fail at another"; len(notes) != 1 || !strings.Contains(notes[0], want) {
		t.Errorf("got %q, want one note with %q", notes, want)
	}
}
