package health

import (
	"slices"
	"time"
)

// Outlier detection
//
// A write waits for a round trip to each follower, and for each replica's store. The same rule is applied to both
// delays, whatever their cause. The mean delay is measured in rounds of 2 s. A round is a "strike" if its mean exceeds
// a limit: four times the other nodes' usual delay, plus a floor. A node is an outlier if it has three strikes in 30 s
// and the mean of its last six rounds also exceeds the limit. A milder delay must therefore last longer to be detected.
//
//	delay of n2, in ms    1   1   2  90   1   1   1   1     a single bad round is ignored
//	delay of n3, in ms    1 160   1 150   2 170   1 140     intermittent freezes: an outlier from the third strike
//	delay of n4, in ms    1  80  80  80   1   1   1   1     a burst, which ends before a bypass could help
//
// The mean is used because a median would hide stalls. A node's usual delay is that of its second-worst round, so there
// is no outlier if all nodes are slow or stall in turn. The drawback is that in a three-node cluster, two bad rounds on
// another node can mask a slow node for 30 s.
//
// The two delays are measured separately, because each has a harmless part to subtract: the distance to a peer
// (round_trip.go), and the amount of data written to a store (disk.go).

const (
	rememberedRounds = 15
	recentRounds     = 6
	outlierStrikes   = 3
	delayFactor      = 4

	// The floors are the smallest delays that justify bypassing a replica. diskFloor exceeds a spinning disk's fsync.
	// roundTripFloor is lower, because a forwarded write takes two round trips.
	diskFloor      = 50 * time.Millisecond
	roundTripFloor = 25 * time.Millisecond
)

// waits accumulates the durations measured in one round.
type waits struct {
	count   int
	total   time.Duration
	squares float64 // sum of the squared durations, in ns²

	longest, secondLongest time.Duration
}

func (w *waits) add(took time.Duration) {
	took = max(took, 1) // zero stands for a round without waits
	w.count++
	w.total += took
	w.squares += float64(took) * float64(took)
	w.secondLongest = max(w.secondLongest, min(w.longest, took))
	w.longest = max(w.longest, took)
}

// mean returns the mean wait; zero if there was none.
func (w waits) mean() time.Duration { return w.total / time.Duration(max(w.count, 1)) }

// retransmissionTimeout is Linux's minimum TCP retransmission timeout.
const retransmissionTimeout = 200 * time.Millisecond

// meanRoundTrip returns the mean after discounting one retransmission: the longest sample is reduced by up to
// retransmissionTimeout, but not below the second longest. Healthy networks lose occasional packets, and a round has so
// few heartbeats that one loss would make it look slow.
func (w waits) meanRoundTrip() time.Duration {
	if w.count > 1 {
		w.total -= min(w.longest-w.secondLongest, retransmissionTimeout)
	}
	return w.mean()
}

// residual returns the mean residual time of sequential operations: how long a request arriving at a random moment of
// the round waits for the operation in progress. A plain mean would count a long stall once among a thousand fast
// batches, although every request in that period queued behind it.
func (w waits) residual(round time.Duration) time.Duration {
	return time.Duration(w.squares / float64(2*max(round, w.total)))
}

// delays is one node's recent history of one kind of delay, by measurement round.
type delays struct {
	rounds    [rememberedRounds]time.Duration // newest first; zero if nothing was measured
	ranked    [rememberedRounds]time.Duration // rounds, sorted in ascending order
	isOutlier bool
	probation int // remaining rounds in which the node counts as a recent outlier
}

// record raises the current round's delay to at least delay.
func (d *delays) record(delay time.Duration) {
	d.rounds[0] = max(d.rounds[0], delay)
	d.ranked = d.rounds
	slices.Sort(d.ranked[:])
}

// endRound records the delay of the current round, and begins the next.
func (d *delays) endRound(delay time.Duration) {
	d.record(delay)
	copy(d.rounds[1:], d.rounds[:])
	d.rounds[0] = 0
	d.probation = max(d.probation-1, 0)
}

// worst returns the delay of the nth worst round, counting from 1, or zero if fewer rounds were measured.
func (d *delays) worst(n int) time.Duration { return d.ranked[len(d.ranked)-n] }

// usual returns the baseline that other nodes are compared with: the delay of the second-worst round, or zero if
// unknown.
func (d *delays) usual() time.Duration { return d.worst(outlierStrikes - 1) }

// median returns the median delay of the measured rounds, or zero if there are too few.
func (d *delays) median() time.Duration {
	unmeasured, _ := slices.BinarySearch(d.ranked[:], 1)
	measured := d.ranked[unmeasured:]
	if len(measured) < outlierStrikes {
		return 0
	}
	return measured[(len(measured)-1)/2]
}

// recentMean returns the mean delay of the last recentRounds measured rounds. If there are fewer, the rest count as
// zero.
func (d *delays) recentMean() time.Duration {
	var recent waits
	for _, delay := range d.rounds {
		if delay > 0 && recent.count < recentRounds {
			recent.add(delay)
		}
	}
	return recent.total / recentRounds
}

// judge decides whether the node is an outlier. The callback others returns the other nodes' known baseline delays; if
// there are none, an outlier remains an outlier. A node that was recently an outlier is flagged again after one slow
// round fewer. This keeps the verdict from flapping, and detects a fault sooner if it shows only while the node has
// roles.
func (d *delays) judge(floor time.Duration, others func() []time.Duration) {
	if d.isOutlier {
		d.probation = rememberedRounds
	}
	delay := d.worst(outlierStrikes)
	if d.probation > 0 {
		delay = d.worst(outlierStrikes - 1)
	}
	if delay <= floor {
		d.isOutlier = false
		return
	}

	usual := others()
	if len(usual) == 0 {
		return
	}

	slices.Sort(usual)
	limit := floor + delayFactor*usual[len(usual)/2]
	// Require a new slow round. Old rounds must not start to count as slow just because the other nodes' baseline has
	// dropped.
	hasNewStrike := max(d.rounds[0], d.rounds[1]) > limit
	d.isOutlier = delay > limit && (d.isOutlier || (hasNewStrike && d.recentMean() > limit))
}
