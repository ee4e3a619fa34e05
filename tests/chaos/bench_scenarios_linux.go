package chaos

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"pipelinedht/tests/faultinject"
)

const (
	// sparseRate is the number of calls per second for each kind of call. It must leave spare CPU: calls that pile up
	// open more connections, whose TLS handshakes then keep two cores saturated.
	sparseRate = 5

	// Dense load is a call rate high enough to fill a client's queue. Two cores cannot sustain it, so it applies to one
	// kind of call, and only for the first denseTime of an incident.
	denseTime   = 8 * time.Second
	densePrefix = "dense " // marks the dense calls in row names

	manyInstances = 25 // instances of each client library
	burstKeys     = 4000

	// graceTime is how long a trial waits after the last measured call starts. Calls still pending then count as
	// unfinished.
	graceTime = callDeadline + time.Second
)

var (
	kindsOfOldKeys = []string{"get", "wait", "count", "list", "put", "renew"} // count and list take the key as a prefix
	kindsOfNewKeys = []string{"delete", "add", "batch", "atomic", "update", "lock"}
)

// denseRateOf returns the calls per second that fill a client's queue within the 2 s that the client needs to detect an
// unresponsive node. The JavaScript client has 192 slots for calls on a key, and the Python client 48. Higher rates
// would saturate two cores and make the results meaningless.
func denseRateOf(via string) int {
	switch via {
	case viaJavaScript:
		return 120
	case viaGo:
		return 60
	}
	return 30
}

// scenario describes an incident under which the current clients and nodes are compared with a release.
type scenario struct {
	name string
	// instances is the number of instances of each client library. A single instance tests a full queue, and many
	// instances test node selection.
	instances int
	// watches is the number of watches per client library; 0 means one. Many watches slow down failover in 0.21.0 so
	// much that they would hide any regression.
	watches   int
	denseKind string // the kind of call that gets dense load, if any
	denseKey  string // the key for all dense calls; "" for random keys
	// denseOnly runs only the dense calls, without deadlines, so that the client's queue stays full. Deadlines would
	// free slots, and so would other kinds of call when they fail over.
	denseOnly bool
	// roundTrips holds the round-trip times from the clients to the second and third nodes. The first node, the victim,
	// has no delay, so all clients prefer it.
	roundTrips [2]time.Duration
	// incident injects the fault. It may return before ctx is done.
	incident func(ctx context.Context, s scenarioState) error
}

var (
	equallyFar = [2]time.Duration{30 * time.Millisecond, 30 * time.Millisecond}
	nearAndFar = [2]time.Duration{15 * time.Millisecond, 80 * time.Millisecond}
)

var scenarios = []scenario{
	{name: "frozen node", instances: 1, denseKind: "batch", roundTrips: equallyFar, incident: freezeNearest},
	{name: "frozen node, one kind", instances: 1, denseKind: "batch", denseOnly: true, roundTrips: equallyFar, incident: freezeNearest},
	{name: "nearest node dies", instances: manyInstances, denseKind: "get", roundTrips: nearAndFar, incident: killNearest},
	{name: "rolling restart", instances: 1, denseKind: "put", roundTrips: equallyFar, incident: restartAll},
	{name: "locked key", instances: 1, denseKind: "atomic", denseKey: "hot", roundTrips: equallyFar, incident: prolongLocks},
	{name: "burst", instances: manyInstances, watches: manyInstances, roundTrips: equallyFar, incident: importWatchedKeys},
}

// clientGroups returns the sets of clients that run together. Under dense load JavaScript runs alone, because the TLS
// handshakes for its hundreds of connections need a whole core. The watches of both Python clients together would
// saturate two cores before the incident.
func (s scenario) clientGroups() [][]string {
	if s.watches > 1 {
		return [][]string{{viaGo, viaPython}, {viaJavaScript, viaThreads}}
	}
	return [][]string{{viaJavaScript}, {viaGo, viaPython, viaThreads}}
}

// rowKinds returns the kinds of call that the scenario measures. Each is the last component of a row name.
func (s scenario) rowKinds() []string {
	if s.denseOnly {
		return []string{densePrefix + s.denseKind}
	}

	kinds := slices.Concat(kindsOfOldKeys, kindsOfNewKeys, []string{watchKind})
	if s.denseKind != "" {
		kinds = append(kinds, densePrefix+s.denseKind)
	}
	return kinds
}

// scenarioState gives a scenario's incident access to the victim, the cluster and the load.
type scenarioState struct {
	victim
	load *openLoad
}

func freezeNearest(ctx context.Context, s scenarioState) error { return frozen(ctx, s.victim) }
func killNearest(ctx context.Context, s scenarioState) error   { return killed(ctx, s.victim) }
func restartAll(_ context.Context, s scenarioState) error      { return restartInTurn(s.cluster) }

// prolongLocks delays the traffic between nodes, so that a contended key stays locked almost continuously.
func prolongLocks(_ context.Context, s scenarioState) error {
	const roundTrip = 40 * time.Millisecond
	nodes := names(s.cluster.members...)
	s.cluster.net.Set(faultinject.Rule{Delay: roundTrip / 2}, faultinject.RoutesBetween(nodes, nodes)...)
	return nil
}

// importWatchedKeys writes a burst of keys that every watch must receive. Watch lag is measured from the start of the
// import.
func importWatchedKeys(_ context.Context, s scenarioState) error {
	key := func(i int) string { return fmt.Sprint(tickPrefix, "burst/", i) }
	began := time.Now()
	s.load.record(func(r *recording) {
		for i := range burstKeys {
			r.ticks[key(i)] = began
		}
	})
	return importKeys(s.peer, burstKeys, key)
}

// importKeys writes keys in one batch.
func importKeys(through *member, count int, key func(i int) string) error {
	var lines bytes.Buffer
	for i := range count {
		fmt.Fprintf(&lines, "{\"key\":%q,\"value\":\"%x\"}\n", key(i), noise()[i:i+smallValueSize/2])
	}

	resp, err := through.Do("POST", "/db", lines.Bytes(), "Content-Type", "application/x-ndjson", "Prefer", "return=minimal")
	if err == nil && resp.Body != "" {
		return fmt.Errorf("an import has failed: %.500s", resp.Body)
	}
	return err
}
