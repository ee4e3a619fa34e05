package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"pipelinedht/cmd/internal/status"
)

// worldRun holds the configuration of a finished simulation and the observations made during it.
type worldRun struct {
	world *world
	*observer
	maps mapHistory

	catchUpChecked int // number of replicas that the catch-up check examined
}

// everyCheck lists the checks of liveness and status reporting. Each returns its first violation. The workloads check
// safety, and sim_checks_end_test.go checks the final state.
var everyCheck = []struct {
	name  string
	check func(worldRun) error
}{
	{"progress", func(r worldRun) error { return r.checkWaits(r.calls) }},
	{"readiness", worldRun.checkReadiness},
	{"speed", worldRun.checkSpeed},
	{"exits", worldRun.checkExits},
	{"health", worldRun.checkHealth},
	{"naming", worldRun.checkFaultyNodeReported},
	{"blame", worldRun.checkSlowNodeReports},
	{"stability", worldRun.checkStability},
}

const (
	// bypassedWithin is how long a slow node may delay requests before the cluster bypasses and reports it.
	bypassedWithin = 15 * time.Second
	// stepsToRecover is the number of sequential fsyncs or round trips allowed for recovery. Recovery takes an election
	// and about six map changes. Each needs two fsyncs on the leader and two on a follower, and may queue behind
	// another change.
	stepsToRecover = 50
	// suspicionDuration is how long after a fault the health assessment of other nodes may still be affected.
	suspicionDuration = 35 * time.Second
)

// recoveryTimeout returns how long recovery from a fault may take, given the disk and network delays during s.
func (r worldRun) recoveryTimeout(s span) time.Duration {
	slowest := r.world.usualFsync()
	for _, i := range r.timeline.during(s, (*incident).isFault) {
		slowest = max(slowest, i.delay)
	}
	return bypassedWithin + stepsToRecover*(slowest+r.world.roundTrip())
}

// isTolerable reports whether the other nodes must keep serving partition p during an outage. They must if the outage
// affects only one node, p has another place for its data, and the cluster has had time to recover from outages of other
// nodes.
func (r worldRun) isTolerable(outage *incident, p int) bool {
	if r.maps.dependsOn(p, outage, isOnlyReplica) || (outage.staysUp && r.maps.dependsOn(p, outage, isOnlyOneInSecondZone)) {
		return false
	}

	// Until a cluster has three voters, and the new nodes have their replicas, it needs every one of its members.
	isGrowing := len(r.timeline.during(outage.span, func(i *incident) bool { return i.what == whatGrowing })) > 0
	if isGrowing && r.maps.dependsOn(p, outage, isPeer) {
		return false
	}

	recent := span{outage.from - r.recoveryTimeout(outage.span), outage.to}
	return !slices.ContainsFunc(r.timeline.during(recent, (*incident).isOutage), func(i *incident) bool {
		return len(i.nodes) > 1 || !slices.Equal(i.nodes, outage.nodes)
	})
}

// checkWaits checks that no client waited longer than recoveryTimeout. Each new outage restarts the clock. Outages of
// the client's own node, and outages that the cluster cannot tolerate, do not count as waiting time.
func (r worldRun) checkWaits(waits []wait) error {
	for _, w := range waits {
		var longest time.Duration
		since := w.from
		for _, outage := range r.timeline.during(w.span, (*incident).isOutage) {
			longest = max(longest, outage.from-since)
			since = max(since, outage.from)
			if outage.hits(w.via) || !r.isTolerable(outage, w.partition) {
				since = max(since, outage.to)
			}
		}

		longest = max(longest, w.to-since)
		if limit := r.recoveryTimeout(w.span); longest > limit {
			return fmt.Errorf("%s through %s took from %v, %v of that without an excuse, want %v at most; last error: %v",
				w.what, w.via, w.span, longest.Round(time.Second), limit, w.err)
		}
	}
	return nil
}

// checkReadiness is checkWaits for /readyz. It skips a node that catches up through the smallest chunks onto its own disk, while
// that disk is the slowest. Each chunk takes an fsync, so 64 bytes in 700 ms can be less than clients write, which the product's
// chunks never are.
func (r worldRun) checkReadiness() error {
	const tinyChunkBytes, slowestFsync = 64, 700 * time.Millisecond

	return r.checkWaits(slices.DeleteFunc(slices.Clone(r.unready), func(w wait) bool {
		hasTinyChunks := r.world.chunkBytes == tinyChunkBytes
		slowsOwnDisk := func(i *incident) bool { return i.effect == slowsDisk && i.delay >= slowestFsync && i.hits(w.via) }
		return hasTinyChunks && strings.Contains(w.err.Error(), "catching up") && len(r.timeline.during(w.span, slowsOwnDisk)) > 0
	}))
}

// checkSpeed checks that writes soon bypass a disk that is much slower than the other disks and the network.
func (r worldRun) checkSpeed() error {
	const window, minCalls = 20 * time.Second, 20

	for _, slow := range r.timeline.incidents {
		if !r.shouldBeBypassed(slow) {
			continue
		}
		canBypass := func(p int) bool { return !r.maps.dependsOn(p, slow, isOnlyOneInSecondZone) }
		for from := slow.from + 2*bypassedWithin; from+window <= slow.to; from += window {
			took, count := r.putTime(span{from, from + window}, 0.75, canBypass)
			disruptions := r.timeline.during(span{from - suspicionDuration - r.recoveryTimeout(slow.span), from + window}, (*incident).isDisruption)
			if count >= minCalls && len(disruptions) == 0 && took >= slow.delay {
				return fmt.Errorf("from %v a quarter of the PUTs took %v or more, as if they waited for %s", span{from, from + window}, took, slow.nodes)
			}
		}
	}
	return nil
}

// shouldBeBypassed reports whether an incident slows a disk so much that the cluster should bypass its replicas.
func (r worldRun) shouldBeBypassed(slow *incident) bool {
	next := max(r.world.usualFsync(), r.world.roundTrip())
	for _, other := range r.timeline.during(slow.span, func(i *incident) bool { return i.effect == slowsDisk && i != slow }) {
		next = max(next, other.delay)
	}
	return slow.effect == slowsDisk && hasSpareReplica(r.world) && slow.delay >= max(100*time.Millisecond, 6*next)
}

// checkExits checks that a node with a hung disk exits if its peers' disks work, and stays up if most disks hang.
func (r worldRun) checkExits() error {
	for _, stall := range r.timeline.incidents {
		if stall.effect != stallsDisk {
			continue
		}

		exited := r.timeline.during(stall.span, func(i *incident) bool { return i.effect == exits && i.hits(stall.nodes[0]) })
		if len(exited) > 0 && r.stallsMost(stall, exited[0].members) {
			return fmt.Errorf("%s has exited while most disks of its cluster stalled", stall.nodes)
		}

		isAlone := len(r.timeline.during(span{stall.from - suspicionDuration, stall.to}, (*incident).isDisruption)) == 1
		hasPeers := len(r.timeline.during(stall.span, func(i *incident) bool { return i.effect == lacksPeers && i.hits(stall.nodes[0]) })) == 0
		if len(exited) == 0 && isAlone && hasPeers && stall.length() > r.recoveryTimeout(stall.span) {
			return fmt.Errorf("%s has outlived its hung disk, from %v", stall.nodes, stall.span)
		}
	}
	return nil
}

// stallsMost reports whether the disks of most members stalled at about the same time as stall.
func (r worldRun) stallsMost(stall *incident, members map[string]bool) bool {
	together := r.timeline.during(stall.span, func(i *incident) bool {
		spread := max((i.from - stall.from).Abs(), (i.to - stall.to).Abs())
		return i.effect == stallsDisk && members[i.nodes[0]] && spread <= 2*maxStallSpread
	})
	return 2*len(together) > len(members)
}

// checkHealth checks that no node reports a healthy cluster while requests to that node keep failing.
func (r worldRun) checkHealth() error {
	for _, s := range r.statuses {
		if s.Health != status.Healthy {
			continue
		}

		around := span{s.at - r.recoveryTimeout(span{s.at, s.at})/2, s.at + 3*time.Second}
		isNew := func(i *incident) bool { return i.isOutage() && i.from > s.at-time.Second }
		if len(r.timeline.during(around, isNew)) > 0 { // the call may have hit a new fault that no node has detected yet
			continue
		}

		for _, call := range r.calls {
			if call.via == s.AnsweredBy && call.covers(around) {
				return fmt.Errorf("%s said %q at %v, while a %s took from %v: %v", s.AnsweredBy, s.Summary, s.at, call.what, call.span, call.err)
			}
		}
	}
	return nil
}

// checkFaultyNodeReported checks that when a single node has been faulty for a long time, the other nodes mention it in the reasons
// or notes of their status.
func (r worldRun) checkFaultyNodeReported() error {
	for _, s := range r.statuses {
		faults := r.timeline.during(span{s.at - 2*suspicionDuration, s.at + statusInterval}, (*incident).isFault)
		if len(faults) != 1 || len(faults[0].nodes) != 1 {
			continue
		}

		f := faults[0]
		isPlain := f.effect == stops || (f.effect == slowsDisk && !r.world.fsyncBursts)
		isOld := f.covers(span{s.at - 2*bypassedWithin, s.at + statusInterval})
		said := fmt.Sprint(s.Reasons, s.Notes)
		if isPlain && isOld && !f.hits(s.AnsweredBy) && !strings.Contains(said, f.nodes[0]) {
			return fmt.Errorf("%s does not name %s at %v: %s", s.AnsweredBy, f.nodes, s.at, said)
		}
	}
	return nil
}

// checkSlowNodeReports checks that a node is reported as slow only after a fault on that node, or a disruption of the cluster.
func (r worldRun) checkSlowNodeReports() error {
	for _, s := range r.statuses {
		for _, slowNode := range s.SlowNodes {
			explains := func(i *incident) bool { return i.isDisruption() || (i.isFault() && i.hits(slowNode.Node)) }
			if len(r.timeline.during(span{0, s.at + statusInterval}, explains)) == 0 {
				return fmt.Errorf("%s blames %+v at %v", s.AnsweredBy, slowNode, s.at)
			}
		}
	}
	return nil
}

// checkStability checks that until the first fault, the cluster is healthy and no primary or in-sync set changes.
func (r worldRun) checkStability() error {
	for _, s := range r.statuses {
		isCalm := len(r.timeline.during(span{0, s.at + statusInterval}, (*incident).isFault)) == 0
		if isCalm && (s.Health != status.Healthy || s.epochs != r.statuses[0].epochs) {
			return fmt.Errorf("without a fault, the map has changed or the cluster is not healthy at %v: %s %s", s.at, s.Reasons, s.Notes)
		}
	}
	return nil
}
