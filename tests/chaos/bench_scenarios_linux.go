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
	sparseRate = 5 // calls a second of each kind

	// Two cores cannot take a dense load for long, so one kind of call has it, and only at the start of an incident.
	denseTime   = 8 * time.Second
	densePrefix = "dense " // of that kind, in the name of its row

	manyInstances = 25 // of each client
	burstKeys     = 4000

	// graceTime follows the last call that counts. A call that has not returned by then is unfinished.
	graceTime = callDeadline + time.Second
)

var (
	comparedClients = []string{viaGo, viaJavaScript, viaPython, viaThreads}

	kindsOfOldKeys = []string{"get", "wait", "count", "list", "put", "renew"} // count and list take the key as a prefix
	kindsOfNewKeys = []string{"delete", "add", "batch", "atomic", "update", "lock"}
)

// denseRateOf returns the calls a second that fill a client's queue before it has found a node silent, which takes 2 s.
// JavaScript has 192 places for a key, and Python 48. More would saturate two cores, and then all figures are noise.
func denseRateOf(via string) int {
	switch via {
	case viaJavaScript:
		return 120
	case viaGo:
		return 60
	}
	return 30
}

// scenario is an incident in which today's clients and nodes are compared with those of a release.
type scenario struct {
	name      string
	instances int    // of each client. One has the fullest queue, and many show how they choose their nodes.
	watches   int    // of each client; 0: one. Many make a failover of 0.21.0 so slow that nothing looks worse beside it.
	denseKind string // "": none
	denseKey  string // of all dense calls; "": as for the others
	// isPure leaves out all that would free places in a full queue: other kinds of call, which fail over, and deadlines.
	isPure bool
	// roundTrips are those from the clients to the second and third node. The first is the victim, which they all prefer.
	roundTrips [2]time.Duration
	// incident may return before ctx is done.
	incident func(ctx context.Context, s stage) error
}

var (
	equallyFar = [2]time.Duration{30 * time.Millisecond, 30 * time.Millisecond}
	nearAndFar = [2]time.Duration{15 * time.Millisecond, 80 * time.Millisecond}
)

var scenarios = []scenario{
	{name: "frozen node", instances: 1, denseKind: "batch", roundTrips: equallyFar, incident: freezeNearest},
	{name: "frozen node, one kind", instances: 1, denseKind: "batch", isPure: true, roundTrips: equallyFar, incident: freezeNearest},
	{name: "nearest node dies", instances: manyInstances, denseKind: "get", roundTrips: nearAndFar, incident: killNearest},
	{name: "rolling restart", instances: 1, denseKind: "put", roundTrips: equallyFar, incident: restartAll},
	{name: "locked key", instances: 1, denseKind: "atomic", denseKey: "hot", roundTrips: equallyFar, incident: prolongLocks},
	{name: "burst", instances: manyInstances, watches: manyInstances, roundTrips: equallyFar, incident: importWatchedKeys},
}

// rowKinds returns the last parts of the names of its rows.
func (s scenario) rowKinds() []string {
	if s.isPure {
		return []string{densePrefix + s.denseKind}
	}

	kinds := slices.Concat(kindsOfOldKeys, kindsOfNewKeys, []string{watchKind})
	if s.denseKind != "" {
		kinds = append(kinds, densePrefix+s.denseKind)
	}
	return kinds
}

// stage is what an incident acts on.
type stage struct {
	victim
	load *openLoad
}

func freezeNearest(ctx context.Context, s stage) error { return frozen(ctx, s.victim) }
func killNearest(ctx context.Context, s stage) error   { return killed(ctx, s.victim) }
func restartAll(_ context.Context, s stage) error      { return restartInTurn(s.cluster) }

// prolongLocks delays the traffic between the nodes. So a key that many transactions want is locked all the time.
func prolongLocks(_ context.Context, s stage) error {
	const roundTrip = 40 * time.Millisecond
	nodes := names(s.cluster.members...)
	s.cluster.net.Set(faultinject.Rule{Delay: roundTrip / 2}, faultinject.RoutesBetween(nodes, nodes)...)
	return nil
}

// importWatchedKeys writes many keys that all watches must see. Their delays count from the start of the import.
func importWatchedKeys(_ context.Context, s stage) error {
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
