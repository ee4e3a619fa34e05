package lincheck

import (
	"math"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// operation returns an operation with these call and return times.
func operation(called, returned int64, in Input, out Output) porcupine.Operation {
	in.Key = "register"
	return porcupine.Operation{Call: called, Return: returned, Input: in, Output: out}
}

// testLifetime lets values expire up to 10 ns late.
func testLifetime(ttl time.Duration) (minLife, maxLife time.Duration) { return ttl, ttl + 10 }

func TestModelAcceptsOnlyLinearizableHistories(t *testing.T) {
	t.Parallel()
	wrote := func(from, to int64, value, tag string) porcupine.Operation {
		return operation(from, to, Input{Kind: Write, Value: value}, Output{Tag: tag})
	}
	saw := func(from, to int64, value, tag string) porcupine.Operation {
		return operation(from, to, Input{Kind: Read}, Output{Found: true, Value: value, Tag: tag})
	}
	missing := func(from, to int64) porcupine.Operation {
		return operation(from, to, Input{Kind: Read}, Output{})
	}
	unchanged := func(from, to int64) porcupine.Operation {
		return operation(from, to, Input{Kind: Read, Tag: "1"}, Output{Found: true, Tag: "1"})
	}
	removed := func(from, to int64, found bool) porcupine.Operation {
		return operation(from, to, Input{Kind: Remove}, Output{Found: found})
	}
	replaced := func(ifTag string, out Output) porcupine.Operation {
		return operation(4, 5, Input{Kind: Replace, Value: "c", Tag: ifTag}, out)
	}

	lost := func(in Input) porcupine.Operation {
		return operation(1, math.MaxInt64, in, Output{Unknown: true})
	}
	lostWrite := lost(Input{Kind: Write, Value: "b"})
	lostCreate := lost(Input{Kind: Create, Value: "b"})
	lostReplace := lost(Input{Kind: Replace, Value: "b", Tag: "1"})

	brief := operation(0, 1, Input{Kind: Write, Value: "a", TTL: 20}, Output{Tag: "1"}) // expires between 20 and 31
	renewed := func(from, to int64, ifTag string, out Output) porcupine.Operation {
		return operation(from, to, Input{Kind: Renew, Tag: ifTag, TTL: 20}, out)
	}
	created := func(from, to int64) porcupine.Operation {
		return operation(from, to, Input{Kind: Create, Value: "b"}, Output{Tag: "2"})
	}

	added := func(from, to int64, sum, tag string) porcupine.Operation {
		return operation(from, to, Input{Kind: Add, By: 1}, Output{Found: true, Value: sum, Tag: tag})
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
		{"refused with a tag that the key does not have", []porcupine.Operation{wrote(0, 1, "a", "1"), replaced("0", Output{Refused: true, Tag: "2"})}, false},
		{"refused as missing though there is a value", []porcupine.Operation{wrote(0, 1, "a", "1"), replaced("0", Output{Refused: true})}, false},
		{"created twice", []porcupine.Operation{
			operation(0, 1, Input{Kind: Create, Value: "a"}, Output{Tag: "1"}), created(2, 3),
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
		{"lock granted again after its expiry", []porcupine.Operation{brief, created(19, 21)}, true},
		{"lock granted again too early", []porcupine.Operation{brief, created(18, 19)}, false},
		{"unknown create after an expiry", []porcupine.Operation{brief, lostCreate, saw(21, 22, "b", "2")}, true},
		{"unknown create before an expiry", []porcupine.Operation{brief, lostCreate, saw(18, 19, "b", "2")}, false},
	} {
		ops, err := rankByVersion(c.history, Lifetime(testLifetime).expiryOf)
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}

		for range 2 { // first unchanged, and then after classifyOpen
			if got := porcupine.CheckOperations(model, ops); got != c.want {
				t.Errorf("%s: linearizable: got %t, want %t", c.name, got, c.want)
			}
			classifyOpen(ops)
		}
	}
}
