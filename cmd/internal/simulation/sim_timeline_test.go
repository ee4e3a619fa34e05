package simulation

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// timeline records the injected faults, so that checks know what to expect of the cluster at any moment. Times are
// relative to start. Query it only after fault injection has stopped.
type timeline struct {
	start     time.Time
	mu        sync.Mutex  // guards incidents
	incidents []*incident // in the order in which they began
}

// span is a time interval on a timeline.
type span struct{ from, to time.Duration }

func (s span) overlaps(other span) bool { return s.from <= other.to && other.from <= s.to }
func (s span) covers(other span) bool   { return s.from <= other.from && other.to <= s.to }
func (s span) length() time.Duration    { return s.to - s.from }
func (s span) String() string           { return fmt.Sprintf("%.1f to %.1f s", s.from.Seconds(), s.to.Seconds()) }

// incident is one fault or related event on the timeline.
type incident struct {
	span
	what   string
	nodes  []string
	effect effect
	delay  time.Duration // latency of the slow disk or link

	isolates    bool // the node cannot reach the others
	staysUp     bool // the node stays in contact with the Raft leader
	mayLoseData bool // may destroy a replica, or the log needed for catch-up

	members map[string]bool // for exits: the cluster members known to the node
}

// The values of incident.what that the checks refer to.
const (
	whatStopped         = "stopped"
	whatRestartedInTurn = "restarted in turn"
	whatDiskFull        = "disk full"
	whatGrowing         = "the cluster is still growing"
)

// effect is what an incident does to its nodes.
type effect int

const (
	harmless   effect = iota // must be invisible to clients and in the status
	holdsApps                // only the applications' traffic is affected
	moves                    // the nodes join or leave, so partitions move
	slowsDisk                // the nodes work, but their disks are slow
	disturbs                 // the nodes work, but may lose their roles
	stallsDisk               // outage: the nodes' disks hang
	stallsRaft               // outage from the next map change on: raft.db hangs
	stops                    // outage for any other reason
	exits                    // not injected: the node exited in response to a fault
	lacksPeers               // not injected: the node was outside the cluster during a fault
)

func (i *incident) isOutage() bool {
	return i.effect == stallsDisk || i.effect == stallsRaft || i.effect == stops
}
func (i *incident) isDisruption() bool    { return i.isOutage() || i.effect == disturbs }
func (i *incident) isFault() bool         { return i.effect != harmless && i.effect != holdsApps }
func (i *incident) hits(node string) bool { return slices.Contains(i.nodes, node) }

func (tl *timeline) now() time.Duration { return time.Since(tl.start) }

// begin records an incident that lasts until over is called.
func (tl *timeline) begin(i incident) (over func()) {
	tl.mu.Lock()
	defer tl.mu.Unlock()
	i.span = span{tl.now(), tl.now()}
	tl.incidents = append(tl.incidents, &i)

	return func() {
		tl.mu.Lock()
		defer tl.mu.Unlock()
		i.to = tl.now()
	}
}

// outage records that nodes do not work until over is called.
func (tl *timeline) outage(what string, nodes ...string) (over func()) {
	return tl.begin(incident{what: what, nodes: nodes, effect: stops})
}

// during returns the matching incidents that overlap s.
func (tl *timeline) during(s span, matches func(*incident) bool) (found []*incident) {
	for _, i := range tl.incidents {
		if i.overlaps(s) && matches(i) {
			found = append(found, i)
		}
	}
	return found
}

// nodesOut returns the nodes that had an outage during s.
func (tl *timeline) nodesOut(s span) (names []string) {
	for _, i := range tl.during(s, (*incident).isOutage) {
		names = append(names, i.nodes...)
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

func (tl *timeline) String() string {
	var text strings.Builder
	for _, i := range tl.incidents {
		fmt.Fprintf(&text, "\n%18s  %s", i.span, strings.Join(append(slices.Clone(i.nodes), i.what), " "))
		if i.delay > 0 {
			fmt.Fprint(&text, ", ", i.delay.Round(time.Millisecond))
		}
	}
	return text.String()
}
