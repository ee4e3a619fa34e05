package diagnosis

import (
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// stuckAfterLoss describes nodes a to d, which have space for one replica each, and node e, which is lost. Partition 0
// has one replica and rejects writes. Partition 1 has three.
func stuckAfterLoss() Observation {
	type ids = []partition.NodeID
	m := &partition.Map{Level: partition.NewestLevel, Settings: partition.Settings{Partitions: 2, Replicas: 3}}
	m.Rows = []partition.Row{
		{Primary: 1, InSync: ids{1}, Target: ids{1}, MinInSync: 2},
		{Primary: 2, InSync: ids{2, 3, 4}, Target: ids{2, 3, 4}, MinInSync: 2},
	}
	o := Observation{
		View: health.View{Map: m}, Reports: make(map[partition.NodeID]*status.NodeReport),
		DownFor: map[partition.NodeID]time.Duration{5: time.Minute}, ReplaceAfter: 5 * time.Minute,
	}
	for i, name := range []string{"a", "b", "c", "d"} {
		id := partition.NodeID(i + 1)
		m.Peers = append(m.Peers, partition.Peer{ID: id, Name: name, Limited: true, Limit: 1})
		o.Reports[id] = &status.NodeReport{Serving: true, Replicas: &status.ReplicaReport{Used: 100, Capacity: new(int64(110))}}
	}
	m.Peers = append(m.Peers, partition.Peer{ID: 5, Name: "e", State: partition.Replaced})
	return o
}

func TestStatusOffersFewerReplicasOnlyIfThatIsNeededAndHelps(t *testing.T) {
	type ids = []partition.NodeID
	const offer = "writes fail for lack of space: bring e back, or add a node or space; " +
		"if that takes too long, keep one replica less: dht config replicas 2; " +
		"that deletes replicas, and losing only 1 more node can then lose acknowledged writes; " +
		"when there is space again: dht config replicas 3"
	place := func(row *partition.Row, nodes ...partition.NodeID) { row.InSync, row.Target = nodes, nodes }
	// allFull gives both partitions three replicas, on nodes that are full.
	allFull := func(o *Observation, m *partition.Map) {
		place(&m.Rows[0], 1, 2, 3)
		for _, r := range o.Reports {
			r.Disk = &status.Disk{ReadOnly: true}
		}
	}
	// ofFive asks for five replicas, of which four fit.
	ofFive := func(o *Observation, m *partition.Map) {
		m.Settings.Replicas, m.Rows[0].MinInSync, m.Rows[1].MinInSync = 5, 3, 3
		for _, r := range o.Reports {
			*r.Replicas.Capacity = 220
		}
	}

	for name, test := range map[string]struct {
		edit func(*Observation, *partition.Map)
		want string
	}{
		"stuck":                       {func(*Observation, *partition.Map) {}, offer},
		"nodes are full":              {allFull, offer},
		"a full node cannot catch up": {func(o *Observation, m *partition.Map) { allFull(o, m); m.Rows[0].InSync = ids{1, 2} }, offer},
		"node is forgotten": {func(_ *Observation, m *partition.Map) { m.Peers = m.Peers[:4] },
			"writes fail for lack of space: add a node or space;"},
		"two of five are left": {func(o *Observation, m *partition.Map) { ofFive(o, m); place(&m.Rows[0], 1, 2) },
			"dht config replicas 4; that deletes replicas, and losing only 2 more nodes"},

		"one of five is left":  {ofFive, ""},
		"writes succeed":       {func(_ *Observation, m *partition.Map) { place(&m.Rows[0], 1, 2) }, ""},
		"repair is underway":   {func(_ *Observation, m *partition.Map) { m.Rows[0].Target = ids{1, 2} }, ""},
		"two do not fit":       {func(o *Observation, _ *partition.Map) { *o.Reports[4].Replicas.Capacity = 99 }, ""},
		"a partition is down":  {func(_ *Observation, m *partition.Map) { place(&m.Rows[1], 5) }, ""},
		"node may restart":     {func(o *Observation, _ *partition.Map) { o.DownFor[5] = 10 * time.Second }, ""},
		"node is not replaced": {func(_ *Observation, m *partition.Map) { m.Peers[4].State = partition.Down }, ""},
		"node is coming back":  {func(o *Observation, _ *partition.Map) { o.Reports[5] = &status.NodeReport{} }, ""},
		"a replica is corrupt": {func(o *Observation, _ *partition.Map) { o.Reports[2].Damaged = 1 }, ""},
		"no quorum":            {func(o *Observation, _ *partition.Map) { o.NoLeader = true }, ""},
		"full without a loss":  {func(o *Observation, m *partition.Map) { allFull(o, m); m.Peers = m.Peers[:4] }, ""},
		"one would be left":    {func(o *Observation, m *partition.Map) { allFull(o, m); m.Settings.Replicas = 2 }, ""},
		"another node is silent": {func(o *Observation, _ *partition.Map) {
			delete(o.Reports, 4)
			*o.Reports[1].Replicas.Capacity = 220
		}, ""},
		"the space is on a leaving node": {func(_ *Observation, m *partition.Map) { m.Peers[3].State = partition.Leaving }, ""},
		"the space is on one node": {func(o *Observation, _ *partition.Map) {
			*o.Reports[1].Replicas.Capacity, *o.Reports[2].Replicas.Capacity, *o.Reports[3].Replicas.Capacity = 10_000, 0, 0
		}, ""},
	} {
		o := stuckAfterLoss()
		test.edit(&o, o.View.Map)
		got := ""
		for _, reason := range OfCluster(o, func(string) bool { return true }).Reasons {
			if strings.Contains(reason, "dht config replicas") {
				got = reason
			}
		}
		if !strings.Contains(got, test.want) || (got == "") != (test.want == "") {
			t.Errorf("%s: the advice is %q, want %q", name, got, test.want)
		}
	}
}
