package health

import (
	"testing"
	"time"

	"pipelinedht/partition"
)

const (
	start             = Instant(100 * time.Second)
	heartbeatInterval = 250 * time.Millisecond
)

// behavior is what a peer does when it is sent a heartbeat or a probe.
type behavior struct {
	mute, noGrants, losesProbes bool
	stuck                       bool
	report                      Report
	roundTrip                   time.Duration
}

// cluster is the Monitor of node 1, and its peers.
type cluster struct {
	*Monitor
	agreed *partition.Map
	now    Instant
}

func newCluster(peers int) *cluster {
	c := &cluster{Monitor: NewMonitor(1, DefaultThresholds(), start), agreed: &partition.Map{Peers: []partition.Peer{{ID: 1}}, Level: partition.NewestLevel}, now: start}
	for i := range peers {
		id := partition.NodeID(i + 2)
		c.agreed.Peers = append(c.agreed.Peers, partition.Peer{ID: id})
		c.AddPeer(id, start)
	}
	c.SetPeers(c.agreed)
	return c
}

// run lets time pass. The first peers behave as given, and the others are healthy, with a fast disk.
func (c *cluster) run(d time.Duration, behaviors ...behavior) {
	for end := c.now.Add(d); c.now < end; {
		c.Advance(c.now, c.now.Add(heartbeatInterval))
		c.now = c.now.Add(heartbeatInterval)
		probes := c.ProbesDue(c.now)
		for i, p := range c.peers {
			b := behavior{report: Report{Disk: 1}}
			if i < len(behaviors) {
				b = behaviors[i]
			}
			c.exchange(p, b, probes)
		}
		c.evaluatedAt = c.now // this process has not paused, although it skips ticks
		c.Evaluate(c.agreed, c.now)
	}
}

func (c *cluster) exchange(p *Peer, b behavior, probes bool) {
	var probe Instant
	if probes {
		probe, _ = p.NextProbe(c.now)
	}
	p.OnHeartbeatSent(c.now)
	if b.mute {
		return
	}
	p.OnMessage(c.now)
	p.OnReport(b.report, c.now)
	if b.noGrants {
		return
	}
	p.OnResponse(c.now.Add(-b.roundTrip), b.stuck, c.now)
	p.OnGrant(c.now)
	if probes && !b.losesProbes {
		p.OnResponse(probe, b.stuck, c.now)
	}
}

func TestCheckFollower(t *testing.T) {
	failedAt := start.Add(2 * time.Second) // just before a round of probes
	for _, tt := range []struct {
		name     string
		peer     behavior
		follower Follower
		acking   bool          // it acknowledges entries all the time
		okFor    time.Duration // it fails one heartbeat later
		want     Reason
	}{
		{name: "healthy", okFor: time.Minute, want: OK},
		{name: "stuck, but known to be slow", peer: behavior{stuck: true, report: Report{Slow: true}}, okFor: time.Minute, want: OK},
		{name: "mute", peer: behavior{mute: true}, okFor: time.Second, want: NoLease},
		{name: "mute in a new term", peer: behavior{mute: true}, follower: Follower{TermStart: failedAt.Add(time.Second)},
			okFor: 1250 * time.Millisecond, want: NoHeartbeat},
		{name: "no grants", peer: behavior{noGrants: true}, okFor: time.Second, want: NoLease},
		{name: "no grants, but acknowledgements", peer: behavior{noGrants: true}, acking: true, okFor: 2 * time.Second, want: NoLease},
		{name: "wrong MTU", peer: behavior{losesProbes: true}, okFor: 5250 * time.Millisecond, want: DataBlackholed},
		{name: "entries unacknowledged", follower: Follower{UnackedSince: failedAt}, okFor: 5 * time.Second, want: AckTimeout},
		{name: "large entries unacknowledged", follower: Follower{UnackedSince: failedAt, Transit: time.Second},
			okFor: 6 * time.Second, want: AckTimeout},
		{name: "query unanswered", follower: Follower{WaitingSince: failedAt}, okFor: 5 * time.Second, want: AckTimeout},
		{name: "disk stuck", peer: behavior{stuck: true}, want: DiskStuck},
		{name: "disk stuck, and duplicates are acknowledged", peer: behavior{stuck: true}, acking: true, want: DiskStuck},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newCluster(2)
			c.run(failedAt.Sub(start))

			expect := func(after time.Duration, want Reason) {
				t.Helper()
				if c.run(after, tt.peer); tt.acking {
					tt.follower.AckedAt = c.now
				}
				if got := c.peers[0].CheckFollower(tt.follower, c.now); got != want {
					t.Errorf("after %v: got %v, want %v", c.now.Sub(failedAt), got, want)
				}
			}

			expect(tt.okFor, OK)
			expect(heartbeatInterval, tt.want)
		})
	}
}

func TestCheckFollowerDoesNotWaitAfterRefusedConnection(t *testing.T) {
	c := newCluster(2)
	c.peers[0].OnRefused()
	if got := c.peers[0].CheckFollower(Follower{}, c.now); got != Unreachable {
		t.Errorf("got %v, want %v", got, Unreachable)
	}
}

func TestCheckFollowerIgnoresOwnPause(t *testing.T) {
	c := newCluster(2)
	c.run(time.Second)
	resumed := c.now.Add(time.Minute)
	c.Advance(c.now, resumed)
	if got := c.peers[0].CheckFollower(Follower{UnackedSince: c.now}, resumed); got != OK {
		t.Errorf("got %v, want %v", got, OK)
	}
}
