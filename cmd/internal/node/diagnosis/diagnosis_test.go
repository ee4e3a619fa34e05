package diagnosis

import (
	"slices"
	"strings"
	"testing"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/kv"
)

// thirdOutOfSync returns the status of a three-node cluster whose third node is out of sync and sends report. The
// client may read only keys with the prefix "a/".
func thirdOutOfSync(report status.NodeReport) *status.Status {
	m := &partition.Map{
		Settings: partition.Settings{Partitions: 1, Replicas: 3},
		Peers:    []partition.Peer{{ID: 1, Name: "a"}, {ID: 2, Name: "b"}, {ID: 3, Name: "c"}},
		Rows:     []partition.Row{{Primary: 1, InSync: []partition.NodeID{1, 2}, Target: []partition.NodeID{1, 2, 3}}},
	}
	reports := map[partition.NodeID]*status.NodeReport{1: {Serving: true}, 2: {Serving: true}, 3: &report}
	return OfCluster(Observation{View: health.View{Map: m}, Reports: reports}, func(key string) bool { return strings.HasPrefix(key, "a/") })
}

func TestBypassedSlowNodeIsNotReportedAsRebuilding(t *testing.T) {
	for slow, builds := range map[string]bool{"": true, "disk": false} {
		got := thirdOutOfSync(status.NodeReport{Slow: slow}).Replicating
		if (got != nil) != builds {
			t.Errorf("with the sickness %q, still to be built: %+v", slow, got)
		}
	}
}

func TestSlowNodeIsReportedWithAdvice(t *testing.T) {
	for cause, advice := range map[health.Reason]string{
		health.SlowDisk:    "iostat",
		health.SlowNetwork: "packet loss",
		health.Pauses:      "its CPU limit, its swap",
		health.BadLink:     "routes and firewalls",
	} {
		reasons := thirdOutOfSync(status.NodeReport{Serving: true, Slow: cause.SlowComponent()}).Reasons

		isAdvice := func(reason string) bool { return strings.HasPrefix(reason, "c ") && strings.Contains(reason, advice) }
		if !slices.ContainsFunc(reasons, isAdvice) {
			t.Errorf("got %q, want c with %q", reasons, advice)
		}
	}
}

func TestContendedKeyIsShownOnlyWithReadPermission(t *testing.T) {
	for _, c := range []struct {
		key  kv.HotKey
		want string
	}{
		{kv.HotKey{Key: "a/k", Rate: 100, Conflicts: 40}, `the key "a/k"`},
		{kv.HotKey{Key: "a/\n; run: dht leave", Waiting: 3}, `the key "a/\n;\x20run:\x20dht leave"`},
		{kv.HotKey{Key: "a/k", Rate: 1000, Conflicts: 6}, ""},
		{kv.HotKey{Key: "b/k", Waiting: 3}, ""},
	} {
		s := thirdOutOfSync(status.NodeReport{Usage: &kv.Usage{HotKeys: []kv.HotKey{c.key}}})
		got, _, _ := strings.Cut(strings.Join(s.Notes, ""), " is contended")
		if got != c.want {
			t.Errorf("%+v: got the notes %q, want %q", c.key, s.Notes, c.want)
		}
	}
}
