package node

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/partition"
)

var errNoQuorum = remedy.Advisef("no quorum: %s", remedy.Start.As("start the other nodes"))

// axisIn returns an axis with a placeholder for its reason, if the state has one.
func axisIn(s state) axis {
	switch s {
	case phaseRunning, searchBootstrapped, searchDone, keysAccepted, keysRefused, planStaying:
		return axis{s, nil}
	case planLeaving, planStalled, planStopping: // verdict returns these as they are
		return axis{s, fmt.Errorf("%w: in state %#x", partition.ErrUnavailable, s)}
	}
	return axis{s, fmt.Errorf("in state %#x", s)}
}

// everyLife returns every combination of the states.
func everyLife() []life {
	lives := []life{{}, {noQuorum: errNoQuorum}}
	combine := func(first, last state, set func(*life, state)) {
		var combined []life
		for _, l := range lives {
			for s := first; s <= last; s <<= 1 {
				set(&l, s)
				combined = append(combined, l)
			}
		}
		lives = combined
	}

	combine(phaseStarting, phaseFailed, func(l *life, s state) { l.phase = axisIn(s) })
	combine(searchListening, searchRedirected, func(l *life, s state) { l.search = axisIn(s) })
	combine(keysAccepted, keysRefused, func(l *life, s state) { l.keys = axisIn(s) })
	combine(planStaying, planStopping, func(l *life, s state) { l.plan = axisIn(s) })
	combine(standingProvisional, standingRetired, func(l *life, s state) { l.standing = s })
	return lives
}

func TestOnlyNodeWhoseKeysWereRefusedServesBackupsWithoutServing(t *testing.T) {
	for _, l := range everyLife() {
		want := l.is(keysRefused) && l.is(phaseRunning) && l.is(searchWaiting|searchMerging|searchRedirected) && !l.is(standingRetired)
		if got := l.verdict().requests == passBackups; got != want {
			t.Fatalf("%+v: only backups pass: got %t, want %t", l, got, want)
		}
	}
}

func TestNodeServesExactlyIfRunningInItsClusterAndNotRetired(t *testing.T) {
	for _, l := range everyLife() {
		serves := l.is(phaseRunning) && l.is(searchBootstrapped|searchDone) && !l.is(standingRetired)
		isReady := serves && l.is(planStaying) && !l.is(standingLeft)
		v := l.verdict()
		if (v.requests == pass) != serves || (v.err == nil) != serves || (v.notReady == nil) != isReady {
			t.Fatalf("%+v: got %+v, want serves=%t, ready=%t", l, v, serves, isReady)
		}
	}
}

// Requests are held only in states that end within seconds, because clients would otherwise not try another node.
func TestRequestsAreHeldOnlyWhileNodeStartsOrSwitches(t *testing.T) {
	for _, l := range everyLife() {
		isBrief := l.is(searchListening) || (l.noQuorum == nil && (l.is(phaseStarting) || (l.is(switching) && !l.is(searching))))
		want := isBrief && !l.is(phaseRemoved|phaseFenced|phaseFailed)
		if got := l.verdict().requests == hold; got != want {
			t.Fatalf("%+v: requests are held: got %t, want %t", l, got, want)
		}
	}
}

func TestNodeThatIsNotReadyGivesReasonOfOneOfItsStates(t *testing.T) {
	for _, l := range everyLife() {
		err := l.verdict().notReady
		isGiven := func(reason error) bool { return reason != nil && strings.Contains(err.Error(), reason.Error()) }
		reasons := []error{l.phase.reason, l.search.reason, l.plan.reason}
		if l.is(outside) {
			reasons = append(reasons, ErrLeft)
		}
		if err != nil && (!errors.Is(err, partition.ErrUnavailable) || !slices.ContainsFunc(reasons, isGiven)) {
			t.Fatalf("%+v: got %q, want an ErrUnavailable with one of %q", l, err, reasons)
		}
	}
}

// The simulation's operator checks that the remedies work, also those of discovery and of a lost quorum.
func TestNodeThatIsRemovedFencedOrOutsideItsClusterAdvisesRemedy(t *testing.T) {
	serving := newLife().after(opened, nil).after(placed, nil)
	left, retired := serving, serving
	left.standing, retired.standing = standingLeft, standingRetired

	for name, l := range map[string]life{
		"removed":              serving.after(removed, adviceOf(member.ErrRemoved)),
		"recovered without it": serving.after(removed, adviceOf(member.ErrRecovered)),
		"fenced":               serving.after(fenced, adviceOf(member.ErrFenced)),
		"left":                 left,
		"retired":              retired,
	} {
		if err := l.verdict().notReady; remedy.Of(err) == nil {
			t.Errorf("%s: got the reason %q, want one with a remedy", name, err)
		}
	}
}

func TestTransitionsStayOnOneAxisAndAreUnambiguous(t *testing.T) {
	axes := []state{
		phaseStarting | started | phaseFenced | phaseFailed, anySearch, keysAccepted | keysRefused,
		planStaying | planLeaving | planStalled | planStopping,
	}
	covered := make(map[event]state)
	var hasExit state
	for _, row := range transitions {
		if !slices.ContainsFunc(axes, func(axis state) bool { return (row.from|row.to)&^axis == 0 }) {
			t.Errorf("%+v spans several axes", row)
		}
		if covered[row.on]&row.from != 0 || row.from&(phaseFenced|phaseFailed|planStopping) != 0 {
			t.Errorf("%+v overlaps an earlier row, or leaves a final state", row)
		}
		covered[row.on] |= row.from
		hasExit |= row.from &^ row.to
	}
	if got, want := (planStopping<<1-1)&^hasExit, phaseFenced|phaseFailed|planStopping; got != want {
		t.Errorf("no event ends the states %#x, want only the final ones, %#x", got, want)
	}
	if len(covered) != int(shutdownBegan) {
		t.Errorf("the table has %d events, want all %d", len(covered), shutdownBegan)
	}
}

func TestStandingFollowsFromStoredState(t *testing.T) {
	const cluster = 7
	created := member.Record{Cluster: cluster, Bootstrap: &member.Bootstrap{}}
	left := member.Record{Cluster: cluster, Bootstrap: &member.Bootstrap{Left: true}}
	ordered := created
	ordered.Ordered = true

	for _, c := range []struct {
		stored     datadir.State
		isDeparted bool
		want       state
	}{
		{datadir.State{Membership: created, Founded: cluster + 1}, false, standingProvisional},
		{datadir.State{Membership: created, Founded: cluster}, false, standingFounded},
		{datadir.State{Membership: member.Record{Cluster: cluster, Ordered: true}}, false, standingJoined},
		{datadir.State{Membership: ordered, Founded: cluster}, false, standingAlone},
		{datadir.State{Membership: left, Retired: cluster}, false, standingAlone},
		{datadir.State{Membership: left, Retired: cluster + 1}, true, standingLeft},
		{datadir.State{Membership: left, Retired: cluster}, true, standingRetired},
	} {
		if got := standingOf(c.stored, c.isDeparted); got != c.want {
			t.Errorf("%+v, departed=%t: got the standing %#x, want %#x", c.stored, c.isDeparted, got, c.want)
		}
	}
}
