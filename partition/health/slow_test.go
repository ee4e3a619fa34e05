package health

import (
	"maps"
	"testing"
	"time"

	"pipelinedht/partition"
)

func TestDegradedNodes(t *testing.T) {
	type nodes = map[partition.NodeID]Reason
	const fast, slow = 2 * time.Millisecond, 700 * time.Millisecond
	slowDisk, blackhole := behavior{report: Report{Disk: bucketOf(slow)}}, behavior{losesProbes: true}
	for _, tt := range []struct {
		name  string
		disk  time.Duration // of this node, 1
		peers []behavior
		want  nodes
	}{
		{"all healthy", fast, nil, nil},
		{"own disk slow", slow, nil, nodes{1: SlowDisk}},
		{"all disks slow", slow, []behavior{slowDisk, slowDisk, slowDisk}, nil},
		{"a peer reports its disk", fast, []behavior{{report: Report{Slow: true, Disk: bucketOf(slow)}}}, nodes{2: SlowDisk}},
		{"probes miss one peer", fast, []behavior{blackhole}, nodes{2: SlowNetwork}},
		{"probes miss all peers", fast, []behavior{blackhole, blackhole, blackhole}, nodes{1: SlowNetwork}},
		{"a peer complains", fast, []behavior{{report: Report{BadPath: true}}}, nodes{1: SlowNetwork}},
		{"a dead peer is not slow", fast, []behavior{{mute: true}}, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newCluster(3)
			for range 15 {
				c.OnDiskSample(tt.disk, c.now)
				c.run(time.Second, tt.peers...)
			}
			if got := c.DegradedNodes(c.agreed, c.now); !maps.Equal(got, tt.want) {
				t.Errorf("got %v, want %v", got, tt.want)
			}
		})
	}
}

func TestBriefNetworkFaultKeepsCooldownOfDisk(t *testing.T) {
	c := newCluster(3)
	for range 15 {
		c.OnDiskSample(700*time.Millisecond, c.now)
		c.run(time.Second)
	}
	for range 5 {
		c.OnDiskSample(2*time.Millisecond, c.now)
	}
	c.run(time.Second, behavior{report: Report{Disk: 1, BadPath: true}})
	c.run(20 * time.Second)
	if !c.IsSlow() {
		t.Error("the node is back after 20 s")
	}
	c.run(time.Minute)
	if c.IsSlow() {
		t.Error("the node is still slow after its cooldown")
	}
}
