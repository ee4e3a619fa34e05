package health

import (
	"slices"
	"time"
)

// The rule for sickness
//
// A write waits for a round trip to each follower, and for each replica's store. One rule judges both delays, whatever
// causes them. Time is cut into rounds of 2 s, and each round has its mean delay. A round is a strike if that exceeds
// four times what is usual among the other nodes, plus a floor. Three strikes in 30 s make the node an outlier, if the
// mean of its last six rounds is beyond that limit, too. So the milder a delay, the longer it has to last.
//
//	delay of n2, in ms    1   1   2  90   1   1   1   1     a single bad round means nothing
//	delay of n3, in ms    1 160   1 150   2 170   1 140     it freezes now and then: an outlier from the third strike
//	delay of n4, in ms    1  80  80  80   1   1   1   1     a burst, which is over before a bypass could gain anything
//
// A mean shows stalls that a median would hide. What is usual for a node is its second worst round. So if all nodes
// are slow, or all stall in turn, none is an outlier. The price is that among three nodes, two bad rounds of another
// one can hide a sick node until they are 30 s old.
//
// The two delays are measured apart, because each has a harmless part that only its own measurement can take out: the
// distance to a peer (round_trip.go), and the amount of data that a store is given (disk.go).

const (
	rememberedRounds = 15
	recentRounds     = 6
	strikesToBlame   = 3
	delayFactor      = 4

	// The floors are the least delays that are worth a replica. That of a store is above a spinning disk's fsync. That of
	// a round trip is lower, because a write through another node takes two.
	diskFloor      = 50 * time.Millisecond
	roundTripFloor = 25 * time.Millisecond
)

// waits sums up the waits of one round.
type waits struct {
	count   int
	total   time.Duration
	squares float64 // the sum of their squares, in square nanoseconds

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

// retransmissionTimeout is the least that Linux waits before it sends a lost packet again.
const retransmissionTimeout = 200 * time.Millisecond

// meanRoundTrip is the mean, with the longest wait cut back towards the next one by up to a retransmission. Healthy
// networks lose a packet now and then, and among a round's few heartbeats that alone would be a strike.
func (w waits) meanRoundTrip() time.Duration {
	if w.count > 1 {
		w.total -= min(w.longest-w.secondLongest, retransmissionTimeout)
	}
	return w.mean()
}

// residual is for waits that come one after the other. It returns how long a request that arrives at any moment of the
// round waits, on average, for the one in progress. The mean would count a long stall once among a thousand quick
// batches, although every request of that time has queued behind it.
func (w waits) residual(round time.Duration) time.Duration {
	return time.Duration(w.squares / float64(2*max(round, w.total)))
}

// delays is the recent history of one delay of one node.
type delays struct {
	rounds    [rememberedRounds]time.Duration // the current one first; zero if nothing was measured
	ranked    [rememberedRounds]time.Duration // the same, ascending
	isOutlier bool
	probation int // for how many more rounds it counts as a recent outlier
}

// record raises the delay of the current round.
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

// worst returns the delay of the nth worst round, from 1; zero if fewer were measured.
func (d *delays) worst(n int) time.Duration { return d.ranked[len(d.ranked)-n] }

// usual returns what other nodes are compared with; zero if it is not known yet.
func (d *delays) usual() time.Duration { return d.worst(strikesToBlame - 1) }

// median returns the delay of the median round among the measured ones; zero if too few were.
func (d *delays) median() time.Duration {
	unmeasured, _ := slices.BinarySearch(d.ranked[:], 1)
	measured := d.ranked[unmeasured:]
	if len(measured) < strikesToBlame {
		return 0
	}
	return measured[(len(measured)-1)/2]
}

// recentMean returns the mean delay of the last recentRounds that were measured. Missing ones count as quick.
func (d *delays) recentMean() time.Duration {
	var recent waits
	for _, delay := range d.rounds {
		if delay > 0 && recent.count < recentRounds {
			recent.add(delay)
		}
	}
	return recent.total / recentRounds
}

// judge applies the rule. others returns the usual delays of the other nodes, as far as they are known. For a recent
// outlier a strike less is enough: the verdict must not flap, and a fault that shows only while the node has roles
// should cost clients little the second time. If nobody is left to compare it with, an outlier remains one.
func (d *delays) judge(floor time.Duration, others func() []time.Duration) {
	if d.isOutlier {
		d.probation = rememberedRounds
	}
	delay := d.worst(strikesToBlame)
	if d.probation > 0 {
		delay = d.worst(strikesToBlame - 1)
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
	hasNewStrike := max(d.rounds[0], d.rounds[1]) > limit // old ones must not count just because the others' have expired
	d.isOutlier = delay > limit && (d.isOutlier || (hasNewStrike && d.recentMean() > limit))
}
