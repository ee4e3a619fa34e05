package lincheck

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

// prepare annotates the history of one key, so that the linearizability search can prune equivalent orders (see
// model.go). It replaces each operation's Input with an event.
func prepare(history []porcupine.Operation, expiryOf func(*porcupine.Operation) expiry) ([]porcupine.Operation, error) {
	events, err := rankByVersion(history, expiryOf)
	if err == nil {
		classifyOpen(events)
	}
	return events, err
}

// rankByVersion creates the events. For each event that observes an acknowledged version, it counts the events that
// observe a lower version.
func rankByVersion(history []porcupine.Operation, expiryOf func(*porcupine.Operation) expiry) ([]porcupine.Operation, error) {
	acked := make(map[string]bool) // tags that were returned to their writer
	for _, op := range history {
		in, out := op.Input.(Input), op.Output.(Output)
		if (in.Kind.Unconditional() == Write || in.Kind == Add) && !out.Unknown && !out.Refused && out.Tag != "" {
			acked[out.Tag] = true
		}
	}

	events := slices.Clone(history)
	versions := make([]uint64, 0, len(events))
	versionOf := make([]uint64, len(events))
	for i, op := range history {
		in := op.Input.(Input)
		tag := observedTag(in, op.Output.(Output))
		if acked[tag] {
			version, err := strconv.ParseUint(strings.Trim(tag, `"`), 10, 64)
			if err != nil {
				return nil, fmt.Errorf("operation %+v: the ETag is no version: %w", op, err)
			}
			versionOf[i] = version
			versions = append(versions, version)
		}
		events[i].Input = event{
			Input: in, called: op.Call, returned: op.Return, expiry: expiryOf(&op),
			versioned: acked[tag], class: notOpen, totalClosed: len(events),
		}
	}

	slices.Sort(versions)
	for i := range events {
		if e := events[i].Input.(event); e.versioned {
			e.lowerVersions, _ = slices.BinarySearch(versions, versionOf[i])
			events[i].Input = e
		}
	}
	return events, nil
}

// observedTag returns the tag of the value that an operation wrote, saw or removed, or "" if there is none or it
// is unknown.
func observedTag(in Input, out Output) string {
	switch {
	case out.Unknown:
		return ""
	case in.Kind == RemoveMatch && !out.Refused:
		return in.Tag
	}
	return out.Tag
}

// unreadValue replaces the value of each write that has an unknown outcome and was never read, which makes these writes
// interchangeable.
const unreadValue = "(never read)"

// classifyOpen sets the class and position of each open operation: one with an unknown outcome whose value was never
// read.
func classifyOpen(events []porcupine.Operation) {
	read := firstReads(events)
	var open []int
	for i, op := range events {
		e := op.Input.(event)
		if !op.Output.(Output).Unknown {
			continue
		}

		writes := e.Kind.Unconditional() == Write
		if until, seen := read[e.Value]; writes && seen {
			e.returned = max(op.Call, until)
			events[i].Return = e.returned
			events[i].Input = e
			continue
		}

		if writes {
			e.Value = unreadValue
			events[i].Input = e
		}
		open = append(open, i)
	}
	slices.SortStableFunc(open, func(a, b int) int { return cmp.Compare(events[a].Call, events[b].Call) })

	type classKey struct {
		kind  Kind
		tag   string
		by    int64
		ttl   time.Duration
		group int // splits large classes, so that a byte can count each
	}
	classes := make(map[classKey]int)
	sizes := make(map[classKey]int)
	for _, i := range open {
		e := events[i].Input.(event)
		key := classKey{kind: e.Kind, tag: e.Tag, by: e.By, ttl: e.TTL}
		size := sizes[key]
		sizes[key]++
		key.group = size / math.MaxUint8
		e.position = size % math.MaxUint8

		if _, known := classes[key]; !known {
			classes[key] = len(classes)
		}
		e.class = classes[key]
		events[i].Input = e
	}

	for i := range events {
		e := events[i].Input.(event)
		e.totalClosed = len(events) - len(open)
		events[i].Input = e
	}
}

// firstReads returns when the first read of each value returned.
func firstReads(events []porcupine.Operation) map[string]int64 {
	first := make(map[string]int64)
	for _, op := range events {
		out := op.Output.(Output)
		if e := op.Input.(event); e.Kind != Read || !out.Found || out.Tag == e.Tag {
			continue
		}
		if at, known := first[out.Value]; !known || op.Return < at {
			first[out.Value] = op.Return
		}
	}
	return first
}
