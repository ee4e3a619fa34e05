// Package lincheck is a linearizability checker for histories of key-value operations, built on Porcupine.
// dht verify and the cluster tests record what their clients send and receive in a History, and Check treats each
// key as an independent register. The package sends no requests, and knows nothing of HTTP or the cluster.
//
//	operation.go, random.go  requests and responses, and a random workload
//	history.go               recording and checking
//	register.go, expiry.go   the sequential specification of one key, with TTLs
//	model.go, prepare.go     the Porcupine model, and the pruning that keeps its search fast
//	explain.go               a readable account of a violation
//
// A workload checks that transactions are strictly serializable. Its caller passes in the Executor that sends them.
//
//	txn.go                   transactions and their outcomes
//	lists.go, graph.go       list-append, with a search for cycles of dependencies
//
// This package is implementation: it is not offered to other programs, and any release may change it.
package lincheck

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// History records the operations of clients. It is safe for concurrent use.
type History struct {
	// Lifetime may be replaced before the history is checked, if clocks run fast or slow.
	Lifetime Lifetime

	start time.Time

	mu           sync.Mutex
	byKey        map[string][]porcupine.Operation
	size         int
	unknown      int // operations whose outcome is not known
	clockOutages []span
}

// NewHistory returns an empty history, whose clock starts now.
func NewHistory() *History {
	return &History{Lifetime: defaultLifetime, start: time.Now(), byKey: make(map[string][]porcupine.Operation)}
}

// Now returns the time on the history's clock.
func (h *History) Now() time.Duration { return time.Since(h.start) }

// Record adds an operation that returns now. called is the value of Now when it was sent. An operation with an
// unknown outcome never returns, because it may take effect at any time, or never. A read without a response has
// no information, and is not recorded.
func (h *History) Record(client int, in Input, out Output, called time.Duration) {
	if out.Unknown && in.Kind == Read {
		return
	}

	if in.waitTimedOut(out) {
		called += in.Wait
	}
	op := porcupine.Operation{ClientId: client, Input: in, Output: out, Call: int64(called), Return: int64(h.Now())}

	h.mu.Lock()
	defer h.mu.Unlock()
	if out.Unknown {
		op.Return = math.MaxInt64
		h.unknown++
	}
	h.size++
	h.byKey[in.Key] = append(h.byKey[in.Key], op)
}

// Size returns the number of operations, and how many of them have an unknown outcome.
func (h *History) Size() (all, unknown int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.size, h.unknown
}

// Keys returns the keys that were used, sorted.
func (h *History) Keys() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Sorted(maps.Keys(h.byKey))
}

func (h *History) operations(key string) []porcupine.Operation {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.byKey[key])
}

// Violation is a key whose history is not linearizable, or could not be checked in time.
type Violation struct {
	Key     string
	Unsure  bool // the check timed out
	history *History
}

func (f Violation) String() string {
	if f.Unsure {
		return f.Key + ": the check of its history timed out"
	}
	return fmt.Sprintf("%s: no register can have this history:\n%s", f.Key, f.history.Explain(f.Key))
}

// Check checks the history of each key. No operation may be in flight.
func (h *History) Check() ([]Violation, error) {
	const timeout = 60 * time.Second // for one key; a correct history takes milliseconds
	var violations []Violation
	for _, key := range h.Keys() {
		events, err := prepare(h.operations(key), h.expiryOf)
		if err != nil {
			return violations, err
		}
		if verdict := porcupine.CheckOperationsTimeout(model, events, timeout); verdict != porcupine.Ok {
			violations = append(violations, Violation{Key: key, Unsure: verdict == porcupine.Unknown, history: h})
		}
	}
	return violations, nil
}

// Dump writes every operation as a line of JSON, key by key.
func (h *History) Dump(w io.Writer) error {
	out := json.NewEncoder(w)
	for _, key := range h.Keys() {
		for _, op := range h.operations(key) {
			if err := out.Encode(op); err != nil {
				return err
			}
		}
	}
	return nil
}
