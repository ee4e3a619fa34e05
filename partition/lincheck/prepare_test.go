package lincheck

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"pipelinedht/tests/soak"

	"github.com/anishathalye/porcupine"
)

// All clients wait for one key on a stalled node, and get their responses at the same time. Only the versions
// give the order of the writes, and which read saw which write.
func TestCheckScalesToManyOverlappingOperations(t *testing.T) {
	h := NewHistory()
	for i := range 30 {
		in, out := Input{Kind: Read, Key: "k", Value: ""}, Output{Found: true}
		version := 1 + i%5
		switch value := fmt.Sprint("value ", version); {
		case i == 29:
			in, out = Input{Kind: Remove, Key: "k"}, Output{Found: true}
		case i < 5:
			in, out = Input{Kind: Write, Key: "k", Value: value}, Output{Found: true, Tag: fmt.Sprint(version)}
		default:
			out.Value, out.Tag = value, fmt.Sprint(version)
		}
		h.Record(i, in, out, 0)
	}
	h.Record(0, Input{Kind: Read, Key: "k"}, Output{}, h.Now())
	violations, err := h.Check()
	if err != nil || len(violations) > 0 {
		t.Fatalf("got %v, %v, want a linearizable history", violations, err)
	}
}

// randomHistory returns a history of one register with overlapping operations, unknown outcomes and TTLs. Some
// responses are then corrupted, so that many histories are not linearizable.
func randomHistory(r *rand.Rand) []porcupine.Operation {
	var s register
	var history []porcupine.Operation
	versions := 0
	tag := func() string { return fmt.Sprint(1 + r.IntN(versions+1)) }

	for i := range int64(4 + r.IntN(8)) {
		in := Input{Kind: Kind(r.IntN(int(Renew) + 1)), Key: "k"}
		if in.Kind.Unconditional() == Write {
			in.Value = fmt.Sprint("value ", i)
		}
		if in.Kind == Replace || in.Kind == RemoveMatch || in.Kind == Renew && r.IntN(2) == 0 {
			in.Tag = tag()
		}
		if in.Kind == Renew || in.Value != "" && r.IntN(2) == 0 {
			in.TTL = time.Duration(1 + r.IntN(60))
		}

		if 10*i > s.expiry.earliest {
			s = register{}
		}
		op := operation(10*i-int64(r.IntN(30)), 10*i+int64(r.IntN(30)), in, Output{})
		out := Output{Unknown: in.Kind != Read && r.IntN(3) == 0}
		if !out.Unknown || r.IntN(2) == 0 {
			versions++
			s, out = execute(s, in, out, fmt.Sprint(versions))
			if in.Value != "" && !out.Refused || in.Kind == Renew && !out.Refused {
				s.expiry.earliest = math.MaxInt64
				if in.TTL > 0 {
					s.expiry.earliest = 10*i + int64(in.TTL)
				}
			}
		}

		if out.Unknown {
			out, op.Return = Output{Unknown: true}, math.MaxInt64
		}
		op.Output = out
		history = append(history, op)
	}

	for range r.IntN(6) {
		op := &history[r.IntN(len(history))]
		out := op.Output.(Output)
		switch in := op.Input.(Input); {
		case in.Kind == Read:
			other := history[r.IntN(len(history))].Output.(Output)
			out.Value, out.Tag = other.Value, other.Tag
			out.Found = other.Found
		case in.Kind == Remove:
			out.Found = !out.Found
		}
		op.Output = out
	}
	return history
}

// execute is a reference register: it returns the state after an operation, and the response. A write gets tag.
func execute(s register, in Input, out Output, tag string) (register, Output) {
	holds := in.Kind == Create && !s.found || in.Kind != Create && s.found && (s.tag == in.Tag || in.Tag == "")
	switch {
	case in.Kind == Read:
		out.Found, out.Value, out.Tag = s.found, s.value, s.tag
		return s, out
	case in.Kind > Remove && !holds:
		out.Refused, out.Tag = true, s.tag
		return s, out
	case in.Kind == Renew:
		out.Tag = s.tag
		return s, out
	case in.Kind.Unconditional() == Write:
		out.Tag = tag
		return register{found: true, value: in.Value, tag: tag}, out
	}
	out.Found = in.Kind == Remove && s.found
	return register{}, out
}

// The search must reach the same verdict with and without classifyOpen.
func TestPruningOperationsWithUnknownOutcomeDoesNotChangeVerdict(t *testing.T) {
	histories := soak.Size(2000, 10000)
	seed := soak.Seed(t)
	r := rand.New(rand.NewPCG(seed, 0))
	verdicts := make(map[bool]int)
	for i := range histories {
		ops, err := rankByVersion(randomHistory(r), Lifetime(testLifetime).expiryOf)
		if err != nil {
			t.Fatal(err)
		}
		want := porcupine.CheckOperations(model, ops)
		classifyOpen(ops)
		if got := porcupine.CheckOperations(model, ops); got != want {
			t.Fatalf("seed %d, history %d: got %t with pruning, %t without: %+v", seed, i, got, want, ops)
		}
		verdicts[want]++
	}
	if verdicts[true] < histories/20 || verdicts[false] < histories/20 {
		t.Errorf("%d linearizable histories, %d others: want some of both", verdicts[true], verdicts[false])
	}
}

// Sixty operations on one key were lost with the nodes that they were sent to.
func TestCheckScalesToManyUnknownOutcomes(t *testing.T) {
	h := NewHistory()
	for i := range 60 {
		h.Record(1, Input{Kind: []Kind{Write, Remove, Create}[i%3], Key: "k", Value: fmt.Sprint("lost ", i)}, Output{Unknown: true}, h.Now())
		value, tag := fmt.Sprint("value ", i), fmt.Sprint(i+1)
		h.Record(2, Input{Kind: Write, Key: "k", Value: value}, Output{Tag: tag}, h.Now())
		h.Record(2, Input{Kind: Read, Key: "k"}, Output{Found: true, Value: value, Tag: tag}, h.Now())
	}
	violations, err := h.Check()
	if err != nil || len(violations) > 0 {
		t.Fatalf("got %v, %v, want a linearizable history", violations, err)
	}
	h.Record(2, Input{Kind: Read, Key: "k"}, Output{Found: true, Value: "value 58", Tag: "59"}, h.Now())
	if violations, err = h.Check(); err != nil || len(violations) != 1 || violations[0].Unsure {
		t.Errorf("a stale read: got %v, %v", violations, err)
	}
}
