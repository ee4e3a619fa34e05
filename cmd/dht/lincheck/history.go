// Package lincheck checks that the keys of a hash table are linearizable registers.
//
//	history.go  what clients asked and were told, and the check of it
//	model.go    the register that histories are checked against
//	explain.go  what is wrong with a history, in words
//
// This package is implementation: it is not offered to other programs, and any release may change it.
package lincheck

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// Kind is the kind of a client's request for a key.
type Kind uint8

const (
	Read        Kind = iota
	Write            // a value that no other operation writes
	Remove           // the key
	Create           // Write if the key has no value
	Replace          // Write if the key's value has a certain ETag
	RemoveMatch      // Remove if the key's value has a certain ETag
	Renew            // give the key's value another TTL; with a Tag if it has that ETag
	Add              // add to the number that is the key's value; only for counters
)

func (k Kind) String() string {
	return [...]string{"read", "write", "remove", "create", "replace", "remove match", "renew", "add"}[k]
}

// Unconditional returns the kind without its condition.
func (k Kind) Unconditional() Kind {
	switch k {
	case Create, Replace:
		return Write
	case RemoveMatch:
		return Remove
	}
	return k
}

// Input is a client's request for one key.
type Input struct {
	Kind  Kind
	Key   string
	Value string // Write, Create, Replace
	By    int64  // Add
	// For Replace, RemoveMatch and Renew, the ETag that the value must have; for Read, the known one.
	Tag string
	TTL time.Duration // for Write, Create, Replace and Renew, the time to live; 0 means for ever
	// Wait is how long the request may wait. A Create waits until the key has no value. A Read waits until
	// the key has a value, or, with a Tag, another version. 0 means no wait.
	Wait time.Duration
	Node string // name of the node that gets the request, for people; may be empty
}

// inVain reports whether the request has waited without success. It was then carried out when the time was
// over.
func (in Input) inVain(out Output) bool {
	switch {
	case in.Wait == 0 || out.Unknown:
		return false
	case in.Kind == Read && in.Tag == "":
		return !out.Found
	case in.Kind == Read:
		return out.Tag == in.Tag
	}
	return out.Refused
}

// Unconditional returns the same without its condition.
func (in Input) Unconditional() Input {
	in.Kind, in.Tag = in.Kind.Unconditional(), ""
	return in
}

// LongestTTL is the longest TTL of a Random input.
const LongestTTL = 2 * time.Second

// Counter is the end of the keys that are counters. Their values are sums, and sums repeat. The check needs a
// value of its own for each write, so nothing writes a counter except Add and Remove.
const Counter = "counter"

// Random returns a random next request for a key. tag is the last tag that the client has seen, or "". value
// is used if the request writes. Half of the requests are reads. Some values get a short TTL, and some
// requests may wait.
func Random(rng *rand.Rand, key, tag, value string) Input {
	in := Input{Kind: Read, Key: key}
	if strings.HasSuffix(key, Counter) {
		switch dice := rng.IntN(100); {
		case dice < 47:
			in.Kind, in.By = Add, 1
		case dice < 50:
			in.Kind = Remove
		}
		return in
	}
	switch dice := rng.IntN(100); {
	case dice < 50:
	case dice < 58:
		in.Kind = Remove
	case dice < 60:
		in.Kind = Renew
	case dice < 72 || tag == "":
		in.Kind = Write
	case dice < 80:
		in.Kind = Create
	case dice < 91:
		in.Kind, in.Tag = Replace, tag
	case dice < 95:
		in.Kind, in.Tag = Renew, tag
	default:
		in.Kind, in.Tag = RemoveMatch, tag
	}
	writes := in.Kind.Unconditional() == Write
	if writes {
		in.Value = value
	}
	if in.Kind == Renew || writes && rng.IntN(3) == 0 {
		// A batch takes whole seconds only.
		in.TTL = time.Duration(1+rng.IntN(int(LongestTTL/time.Second))) * time.Second
	}
	if in.Kind == Read && rng.IntN(10) == 0 {
		in.Tag = tag
	}
	if (in.Kind == Read || in.Kind == Create) && rng.IntN(50) == 0 {
		in.Wait = time.Second
	}
	return in
}

// Output is the answer to the client.
type Output struct {
	Unknown bool   // no answer, or one without an outcome, so the operation may have taken effect
	Refused bool   // the condition did not hold
	Found   bool   // for Read, the key has a value; for Remove, it had one
	Value   string // Read; for Add, the sum
	Tag     string // ETag of the key's value after the operation; "" if it has none
}

// History has the requests of clients and their answers. It is safe for concurrent use.
type History struct {
	// Lifetime may be replaced before the history is checked, if clocks run fast or slow.
	Lifetime Lifetime

	begun time.Time

	mu      sync.Mutex
	byKey   map[string][]porcupine.Operation
	size    int
	unknown int // operations whose outcome is not known
	lost    []span
}

// span is a period in a history.
type span struct{ from, until int64 }

// NewHistory begins a history now.
func NewHistory() *History {
	return &History{Lifetime: lifetime, begun: time.Now(), byKey: make(map[string][]porcupine.Operation)}
}

// Lifetime returns the shortest and the longest time that a value with a TTL may live, by the clock of the
// clients.
type Lifetime func(ttl time.Duration) (least, most time.Duration)

// lifetime is for clocks that run at the same speed. A value may end late, because a node that has just
// started asks another node for the cluster's time. The slower the answer, the less exact is that time.
func lifetime(ttl time.Duration) (least, most time.Duration) {
	return ttl, ttl + ttl/1000 + 5*time.Second
}

// LostTime notes a period in which no node knew the time, because all were down and had wrong clocks
// afterwards. Values that would have ended in this period may end later, but then as soon after it as usual.
func (h *History) LostTime(from, until time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lost = append(h.lost, span{int64(from), int64(until)})
}

// lifeOf returns the life of the value that an operation writes or renews.
func (h *History) lifeOf(op *porcupine.Operation) life {
	l := h.Lifetime.of(op)
	if l.ends == math.MaxInt64 {
		return l
	}
	late := l.ends - l.mayEnd // the usual delay, and the duration of the operation
	for _, s := range h.lost {
		if op.Call < s.until && l.ends > s.from {
			l.ends = max(l.ends, s.until+late)
		}
	}
	return l
}

// Now returns the time since the history began.
func (h *History) Now() time.Duration { return time.Since(h.begun) }

// Record adds an operation that began at called, a time of Now, and ends now. If its outcome is unknown, it
// has no end, because it may take effect at any time, or never. A read without an answer has no information,
// and is not recorded.
func (h *History) Record(client int, in Input, out Output, called time.Duration) {
	if out.Unknown && in.Kind == Read {
		return
	}
	if in.inVain(out) {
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

// of returns the history of a key so far.
func (h *History) of(key string) []porcupine.Operation {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.byKey[key])
}

// Fault is a key whose history does not fit a register, or was too hard to check.
type Fault struct {
	Key     string
	Unsure  bool // too hard to check
	history *History
}

func (f Fault) String() string {
	if f.Unsure {
		return f.Key + ": its history is too hard to judge"
	}
	return fmt.Sprintf("%s: no register can have this history:\n%s", f.Key, f.history.Explain(f.Key))
}

// Check checks the history of each key. It must be called when no operation is under way.
func (h *History) Check() ([]Fault, error) {
	const within = 60 * time.Second // for one key; a correct history takes milliseconds
	var faults []Fault
	for _, key := range h.Keys() {
		events, err := prepare(h.of(key), h.lifeOf)
		if err != nil {
			return faults, err
		}
		if verdict := porcupine.CheckOperationsTimeout(model, events, within); verdict != porcupine.Ok {
			faults = append(faults, Fault{Key: key, Unsure: verdict == porcupine.Unknown, history: h})
		}
	}
	return faults, nil
}

// Dump writes every operation as a line of JSON, key by key.
func (h *History) Dump(w io.Writer) error {
	out := json.NewEncoder(w)
	for _, key := range h.Keys() {
		for _, op := range h.of(key) {
			if err := out.Encode(op); err != nil {
				return err
			}
		}
	}
	return nil
}
