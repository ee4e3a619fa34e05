package node

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/partition"
)

var errNoQuorum = remedy.Advisef("no quorum: %s", remedy.Start.As("start the other nodes"))

// axisIn returns an axis with a reason like the one that the node gives in that state.
func axisIn(s state) axis {
	switch s {
	case phaseRunning, searchBootstrapped, searchDone, keysAccepted, keysRefused, planStaying:
		return axis{s, nil}
	case phaseRemoved:
		return axis{s, adviceOf(member.ErrRemoved)}
	case phaseFenced:
		return axis{s, adviceOf(member.ErrFenced)}
	case planLeaving, planStalled:
		return axis{s, errLeaving}
	case planStopping:
		return axis{s, member.ErrClosed}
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

func TestEveryStateThatIsNotReadyHasReasonAndEndsByItselfOrHasRemedy(t *testing.T) {
	for _, l := range everyLife() {
		// Follow the events that the node causes itself, until it is ready, exits, or advises a remedy.
		for now := l; now.verdict().notReady != nil; {
			err := now.verdict().notReady
			if !errors.Is(err, partition.ErrUnavailable) || reasonOf(err) == "" {
				t.Fatalf("%+v: got the reason %q, want an ErrUnavailable with a text", now, err)
			}
			if remedy.Of(err) != nil || now.is(phaseFailed|planStopping) {
				break
			}

			next := now.after(listeningEnded, now.search.reason).after(bootstrapped, nil).after(leaveEnded, nil)
			if next.is(phaseStarting|switching) && next.noQuorum == nil {
				next = next.after(opened, nil)
			}
			if next.phase.state == now.phase.state && next.search.state == now.search.state && next.plan.state == now.plan.state {
				t.Fatalf("%+v leads to %+v, which never ends, and advises nothing: %v", l, now, err)
			}
			now = next
		}
	}
}

func TestTransitionsStayOnOneAxisAndAreUnambiguous(t *testing.T) {
	axes := []state{
		phaseStarting | started | phaseFenced | phaseFailed, anySearch, keysAccepted | keysRefused,
		planStaying | planLeaving | planStalled | planStopping,
	}
	covered := make(map[event]state)
	for _, row := range transitions {
		if !slices.ContainsFunc(axes, func(axis state) bool { return (row.from|row.to)&^axis == 0 }) {
			t.Errorf("%+v spans several axes", row)
		}
		if covered[row.on]&row.from != 0 || row.from&(phaseFenced|phaseFailed|planStopping) != 0 {
			t.Errorf("%+v overlaps an earlier row, or leaves a final state", row)
		}
		covered[row.on] |= row.from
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
