package lincheck

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/anishathalye/porcupine"
)

// at is an operation from one time to another.
func at(called, returned int64, in Input, out Output) porcupine.Operation {
	in.Key = "register"
	return porcupine.Operation{Call: called, Return: returned, Input: in, Output: out}
}

// soon is the Lifetime in these tests. Values vanish up to 10 ns after their time is over.
func soon(ttl time.Duration) (least, most time.Duration) { return ttl, ttl + 10 }

// TestModelTellsRightHistoriesFromWrongOnes shows that the check bites.
func TestModelTellsRightHistoriesFromWrongOnes(t *testing.T) {
	t.Parallel()
	wrote := func(from, to int64, value, tag string) porcupine.Operation {
		return at(from, to, Input{Kind: Write, Value: value}, Output{Tag: tag})
	}
	saw := func(from, to int64, value, tag string) porcupine.Operation {
		return at(from, to, Input{Kind: Read}, Output{Found: true, Value: value, Tag: tag})
	}
	missing := func(from, to int64) porcupine.Operation {
		return at(from, to, Input{Kind: Read}, Output{})
	}
	unchanged := func(from, to int64) porcupine.Operation {
		return at(from, to, Input{Kind: Read, Tag: "1"}, Output{Found: true, Tag: "1"})
	}
	removed := func(from, to int64, found bool) porcupine.Operation {
		return at(from, to, Input{Kind: Remove}, Output{Found: found})
	}
	replaced := func(demanded string, out Output) porcupine.Operation {
		return at(4, 5, Input{Kind: Replace, Value: "c", Tag: demanded}, out)
	}
	lost := func(in Input) porcupine.Operation {
		return at(1, math.MaxInt64, in, Output{Unknown: true})
	}
	lostWrite := lost(Input{Kind: Write, Value: "b"})
	lostCreate := lost(Input{Kind: Create, Value: "b"})
	lostReplace := lost(Input{Kind: Replace, Value: "b", Tag: "1"})
	brief := at(0, 1, Input{Kind: Write, Value: "a", TTL: 20}, Output{Tag: "1"}) // ends between 20 and 31
	renewed := func(from, to int64, demanded string, out Output) porcupine.Operation {
		return at(from, to, Input{Kind: Renew, Tag: demanded, TTL: 20}, out)
	}
	created := func(from, to int64) porcupine.Operation {
		return at(from, to, Input{Kind: Create, Value: "b"}, Output{Tag: "2"})
	}
	added := func(from, to int64, sum, tag string) porcupine.Operation {
		return at(from, to, Input{Kind: Add, By: 1}, Output{Found: true, Value: sum, Tag: tag})
	}
	lostAdd := lost(Input{Kind: Add, By: 1})
	for _, c := range []struct {
		name    string
		history []porcupine.Operation
		want    bool
	}{
		{"adds", []porcupine.Operation{added(0, 1, "1", "1"), added(2, 9, "3", "3"), added(3, 4, "2", "2"), saw(10, 11, "3", "3")}, true},
		{"add that is lost", []porcupine.Operation{added(0, 1, "1", "1"), added(2, 3, "2", "2"), saw(4, 5, "1", "1")}, false},
		{"add that is done twice", []porcupine.Operation{added(0, 1, "1", "1"), added(2, 3, "3", "3")}, false},
		{"two adds with one sum", []porcupine.Operation{added(0, 5, "1", "1"), added(1, 5, "1", "2")}, false},
		{"unknown add that happened", []porcupine.Operation{lostAdd, added(2, 3, "1", "1"), added(4, 5, "3", "3")}, true},
		{"unknown add that happened, and was counted once too often", []porcupine.Operation{lostAdd, added(2, 3, "1", "1"), added(4, 5, "4", "4")}, false},
		{"unknown add that is seen", []porcupine.Operation{added(0, 1, "1", "1"), lostAdd, lostAdd, saw(2, 3, "2", "2"), saw(4, 5, "3", "3")}, true},
		{"counter that begins again", []porcupine.Operation{added(0, 1, "1", "1"), removed(2, 3, true), added(4, 5, "1", "2")}, true},
		{"read of the last write", []porcupine.Operation{wrote(0, 1, "a", "1"), saw(2, 3, "a", "1")}, true},
		{"stale read", []porcupine.Operation{wrote(0, 1, "a", "1"), wrote(2, 3, "b", "2"), saw(4, 5, "a", "1")}, false},
		{"read of a write under way", []porcupine.Operation{wrote(0, 1, "a", "1"), wrote(2, 5, "b", "2"), saw(3, 4, "b", "2")}, true},
		{"two reads that go back", []porcupine.Operation{wrote(0, 1, "a", "1"), wrote(2, 9, "b", "2"), saw(3, 4, "b", "2"), saw(5, 6, "a", "1")}, false},
		{"versions that go back", []porcupine.Operation{wrote(0, 1, "a", "2"), wrote(2, 3, "b", "1")}, false},
		{"older value that came along after a delete", []porcupine.Operation{
			lostWrite, wrote(2, 3, "a", "3"), removed(4, 5, true), saw(6, 7, "b", "2"),
		}, true},
		{"lost write", []porcupine.Operation{wrote(0, 1, "a", "1"), missing(2, 3)}, false},
		{"deleted key that returns", []porcupine.Operation{wrote(0, 1, "a", "1"), removed(2, 3, true), saw(4, 5, "a", "1")}, false},
		{"removed, and it was not there", []porcupine.Operation{wrote(0, 1, "a", "1"), removed(2, 3, false)}, false},
		{"removed twice", []porcupine.Operation{wrote(0, 1, "a", "1"), removed(2, 3, true), removed(4, 5, true)}, false},
		{"unknown write that is seen late", []porcupine.Operation{wrote(0, 1, "a", "1"), lostWrite, saw(2, 3, "a", "1"), saw(4, 5, "b", "7")}, true},
		{"unknown write that is never seen", []porcupine.Operation{wrote(0, 1, "a", "1"), lostWrite, saw(2, 3, "a", "1")}, true},
		{"unknown write that happens twice", []porcupine.Operation{lostWrite, saw(2, 3, "b", "2"), wrote(4, 5, "c", "3"), saw(6, 7, "b", "2")}, false},
		{"unknown create that happened", []porcupine.Operation{lostCreate, saw(2, 3, "b", "2")}, true},
		{"unknown create over a value", []porcupine.Operation{wrote(0, 1, "a", "1"), lostCreate, saw(2, 3, "b", "2")}, false},
		{"unknown replace that happened", []porcupine.Operation{wrote(0, 1, "a", "1"), lostReplace, saw(2, 3, "b", "2")}, true},
		{"unknown replace of another value", []porcupine.Operation{wrote(0, 1, "a", "3"), lostReplace, saw(2, 3, "b", "2")}, false},
		{"value under two tags", []porcupine.Operation{wrote(0, 1, "a", "1"), saw(2, 3, "a", "2")}, false},
		{"replaced under the right tag", []porcupine.Operation{wrote(0, 1, "a", "1"), replaced("1", Output{Tag: "3"}), saw(6, 7, "c", "3")}, true},
		{"replaced under a wrong tag", []porcupine.Operation{wrote(0, 1, "a", "1"), replaced("0", Output{Tag: "3"})}, false},
		{"refused under the right tag", []porcupine.Operation{wrote(0, 1, "a", "1"), replaced("1", Output{Refused: true, Tag: "1"})}, false},
		{"refused under a wrong tag", []porcupine.Operation{wrote(0, 1, "a", "1"), replaced("0", Output{Refused: true, Tag: "1"})}, true},
		{"refused, and told of a tag that is not there", []porcupine.Operation{wrote(0, 1, "a", "1"), replaced("0", Output{Refused: true, Tag: "2"})}, false},
		{"refused, and told that a value is gone", []porcupine.Operation{wrote(0, 1, "a", "1"), replaced("0", Output{Refused: true})}, false},
		{"created twice", []porcupine.Operation{
			at(0, 1, Input{Kind: Create, Value: "a"}, Output{Tag: "1"}), created(2, 3),
		}, false},
		{"still the known version", []porcupine.Operation{wrote(0, 1, "a", "1"), unchanged(2, 3)}, true},
		{"still the known version, but there is another one", []porcupine.Operation{wrote(0, 1, "a", "1"), wrote(2, 3, "b", "2"), unchanged(4, 5)}, false},
		{"expired", []porcupine.Operation{brief, saw(2, 19, "a", "1"), missing(18, 21)}, true},
		{"expired too early", []porcupine.Operation{brief, missing(18, 19)}, false},
		{"expired, and back", []porcupine.Operation{brief, missing(18, 21), saw(22, 23, "a", "1")}, false},
		{"expired at last", []porcupine.Operation{brief, saw(30, 33, "a", "1"), missing(34, 35)}, true},
		{"never expired", []porcupine.Operation{brief, saw(32, 33, "a", "1")}, false},
		{"expired though it was to stay", []porcupine.Operation{brief, wrote(2, 3, "b", "2"), missing(100, 101)}, false},
		{"seen to expire before its time", []porcupine.Operation{brief, missing(2, 30), missing(2, 19)}, false},
		{"renewed", []porcupine.Operation{brief, renewed(15, 16, "", Output{Tag: "1"}), saw(33, 34, "a", "1"), missing(48, 49)}, true},
		{"expired too early after it was renewed", []porcupine.Operation{brief, renewed(15, 16, "1", Output{Tag: "1"}), missing(33, 34)}, false},
		{"renewed after it was gone", []porcupine.Operation{brief, missing(20, 21), renewed(22, 23, "", Output{Tag: "1"})}, false},
		{"renewed under a wrong tag", []porcupine.Operation{brief, renewed(2, 3, "0", Output{Tag: "1"})}, false},
		{"nothing left to renew", []porcupine.Operation{brief, renewed(21, 22, "", Output{Refused: true})}, true},
		{"nothing to renew too early", []porcupine.Operation{brief, renewed(2, 3, "", Output{Refused: true})}, false},
		{"unknown renewal that happened", []porcupine.Operation{brief, lost(Input{Kind: Renew, TTL: 90}), saw(80, 81, "a", "1")}, true},
		{"lock given away when its time was over", []porcupine.Operation{brief, created(19, 21)}, true},
		{"lock given away too early", []porcupine.Operation{brief, created(18, 19)}, false},
		{"unknown create after an expiry", []porcupine.Operation{brief, lostCreate, saw(21, 22, "b", "2")}, true},
		{"unknown create before an expiry", []porcupine.Operation{brief, lostCreate, saw(18, 19, "b", "2")}, false},
	} {
		ops, err := rank(c.history, Lifetime(soon).of)
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		for range 2 { // first unchanged, and then after sortOutOpen
			if got := porcupine.CheckOperations(model, ops); got != c.want {
				t.Errorf("%s: linearizable: got %t, want %t", c.name, got, c.want)
			}
			sortOutOpen(ops)
		}
	}
}

// Who waits for a change, and is told in the end that there was none, is told so of the end.
func TestAWaitInVainSaysWhatIsThereInTheEnd(t *testing.T) {
	for changed, want := range map[bool]int{false: 0, true: 1} {
		synctest.Test(t, func(t *testing.T) {
			h := NewHistory()
			h.Record(1, Input{Kind: Write, Key: "k", Value: "a"}, Output{Tag: "1"}, h.Now())
			begun := h.Now()
			time.Sleep(time.Second)
			if changed {
				h.Record(1, Input{Kind: Write, Key: "k", Value: "b"}, Output{Tag: "2"}, h.Now())
			}
			time.Sleep(time.Second)
			h.Record(2, Input{Kind: Read, Key: "k", Tag: "1", Wait: 2 * time.Second}, Output{Found: true, Tag: "1"}, begun)
			faults, err := h.Check()
			if err != nil || len(faults) != want {
				t.Errorf("changed: %t: got %v, %v, want %d faults", changed, faults, err, want)
			}
		})
	}
}

// While no node knows the time, nothing ends. Afterwards what is over ends as soon as usual.
func TestAValueEndsLateAfterATimeThatNoNodeKnew(t *testing.T) {
	const lostUntil = 20 * time.Second
	for seen, want := range map[time.Duration]int{lostUntil: 0, lostUntil + 4*time.Second: 0, lostUntil + 6*time.Second: 1} {
		synctest.Test(t, func(t *testing.T) {
			h := NewHistory()
			h.Record(1, Input{Kind: Write, Key: "k", Value: "a", TTL: 2 * time.Second}, Output{Tag: "1"}, h.Now())
			h.LostTime(time.Second, lostUntil)
			time.Sleep(seen)
			h.Record(2, Input{Kind: Read, Key: "k"}, Output{Found: true, Value: "a", Tag: "1"}, h.Now())
			faults, err := h.Check()
			if err != nil || len(faults) != want {
				t.Errorf("seen after %v: got %v, %v, want %d faults", seen, faults, err, want)
			}
		})
	}
}

// All clients wait for one key whose node is delayed by a fault, and get their answers at the same time. Only
// the versions tell the order of the writes, and which read saw which write.
func TestAHeldUpKeyIsNotTooHardToJudge(t *testing.T) {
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
	faults, err := h.Check()
	if err != nil || len(faults) > 0 {
		t.Fatalf("judged to be wrong: %v, %v", faults, err)
	}
}

// played is a random history of one register, whose operations overlap, with some whose outcome is unknown,
// and values that expire; in every other one a word or two are wrong.
func played(r *rand.Rand) []porcupine.Operation {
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
		if 10*i > s.life.mayEnd {
			s = register{}
		}
		op := at(10*i-int64(r.IntN(30)), 10*i+int64(r.IntN(30)), in, Output{})
		out := Output{Unknown: in.Kind != Read && r.IntN(3) == 0}
		if !out.Unknown || r.IntN(2) == 0 {
			versions++
			s, out = carried(s, in, out, fmt.Sprint(versions))
			if in.Value != "" && !out.Refused || in.Kind == Renew && !out.Refused {
				s.life.mayEnd = math.MaxInt64
				if in.TTL > 0 {
					s.life.mayEnd = 10*i + int64(in.TTL)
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

// carried returns what an operation leaves and answers, as a register would have it; tag is of what it
// writes.
func carried(s register, in Input, out Output, tag string) (register, Output) {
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

// What is known of operations of unknown outcome changes no verdict.
func TestOpenOperationsAreJudgedAsWithoutTheShortCuts(t *testing.T) {
	histories := 10000
	if testing.Short() {
		histories = 2000
	}
	seed := rand.Uint64()
	r := rand.New(rand.NewPCG(seed, 0))
	verdicts := make(map[bool]int)
	for i := range histories {
		ops, err := rank(played(r), Lifetime(soon).of)
		if err != nil {
			t.Fatal(err)
		}
		want := porcupine.CheckOperations(model, ops)
		sortOutOpen(ops)
		if got := porcupine.CheckOperations(model, ops); got != want {
			t.Fatalf("seed %d, history %d: settled %t, as it is %t: %+v", seed, i, got, want, ops)
		}
		verdicts[want]++
	}
	if verdicts[true] < histories/20 || verdicts[false] < histories/20 {
		t.Errorf("%d histories of registers, %d others: want some of both", verdicts[true], verdicts[false])
	}
}

// Sixty operations on one key were lost with the nodes that they were sent to.
func TestAKeyWithManyUnknownOutcomesIsNotTooHardToJudge(t *testing.T) {
	h := NewHistory()
	for i := range 60 {
		h.Record(1, Input{Kind: []Kind{Write, Remove, Create}[i%3], Key: "k", Value: fmt.Sprint("lost ", i)}, Output{Unknown: true}, h.Now())
		value, tag := fmt.Sprint("value ", i), fmt.Sprint(i+1)
		h.Record(2, Input{Kind: Write, Key: "k", Value: value}, Output{Tag: tag}, h.Now())
		h.Record(2, Input{Kind: Read, Key: "k"}, Output{Found: true, Value: value, Tag: tag}, h.Now())
	}
	faults, err := h.Check()
	if err != nil || len(faults) > 0 {
		t.Fatalf("judged to be wrong: %v, %v", faults, err)
	}
	h.Record(2, Input{Kind: Read, Key: "k"}, Output{Found: true, Value: "value 58", Tag: "59"}, h.Now())
	if faults, err = h.Check(); err != nil || len(faults) != 1 || faults[0].Unsure {
		t.Errorf("a stale read: got %v, %v", faults, err)
	}
}

// What follows a wrong answer, and what is under way meanwhile, is not to blame for it.
func TestTheFirstWrongAnswerIsTold(t *testing.T) {
	h := NewHistory()
	h.byKey["register"] = []porcupine.Operation{
		at(0, 1, Input{Kind: Write, Value: "a"}, Output{Tag: `"1"`}),
		at(2, 9, Input{Kind: Write, Value: "c"}, Output{Tag: `"3"`}),
		at(2, 3, Input{Kind: Write, Value: "b"}, Output{Tag: `"2"`}),
		at(3, math.MaxInt64, Input{Kind: Remove}, Output{Unknown: true}),
		at(4, 5, Input{Kind: Read, Node: "peer1"}, Output{Found: true, Value: "a", Tag: `"1"`}),
		at(10, 11, Input{Kind: Read}, Output{Found: true, Value: "a", Tag: `"1"`}),
	}
	text := h.Explain("register")
	_, wrong, _ := strings.Cut(text, "\n> ")
	if !strings.Contains(wrong, `peer1: read -> "a", version 1`) || !strings.Contains(wrong, "it has version 1, and version 2 was there") {
		t.Errorf("got %s", text)
	}
}
