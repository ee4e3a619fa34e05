package chaos

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/partition/lincheck"
)

// txnOf parses a transaction such as "a=1 b:1>2 c>3 d?1": a get of a that returns 1, a put of 2 into b if it is 1, a
// blind put of c, and a check of d.
func txnOf(called, returned time.Duration, status lincheck.Status, ops string) *lincheck.Txn {
	t := &lincheck.Txn{Called: called, Returned: returned, Status: status}
	for text := range strings.FieldsSeq(ops) {
		op, result := lincheck.Op{Kind: lincheck.Read, Key: text[:1]}, lincheck.Value{}
		switch rest := text[2:]; text[1] {
		case '=':
			result.Text = rest
		case '?':
			op.If = &lincheck.Value{Text: rest}
		case '>':
			op.Kind, op.Value = lincheck.Write, rest
		case ':':
			before, after, _ := strings.Cut(rest, ">")
			op.Kind, op.Value, op.If = lincheck.Write, after, &lincheck.Value{Text: before}
		}
		t.Ops, t.Results = append(t.Ops, op), append(t.Results, result)
	}
	return t
}

func TestGroupCheckerDetectsTransactionAnomalies(t *testing.T) {
	const ok, refused, unknown = lincheck.Committed, lincheck.Refused, lincheck.Unknown
	for _, c := range []struct {
		name      string
		history   []*lincheck.Txn
		isCorrect bool
	}{
		{"serial", []*lincheck.Txn{txnOf(0, 1, ok, "a:>1 b:>1"), txnOf(2, 3, ok, "a:1>2 b?1"), txnOf(4, 5, ok, "a=2 b=1")}, true},
		{"a read overlaps a write", []*lincheck.Txn{txnOf(0, 3, ok, "a:>1"), txnOf(1, 4, ok, "a="), txnOf(1, 2, ok, "a=1")}, true},
		{"unknown, and late", []*lincheck.Txn{txnOf(0, 1, unknown, "a:>1 b:>1"), txnOf(2, 3, ok, "a= b="), txnOf(4, 5, ok, "a=1 b=1")}, true},
		{"unknown, and never", []*lincheck.Txn{txnOf(0, 1, unknown, "a:>1"), txnOf(2, 3, ok, "a:>2"), txnOf(4, 5, ok, "a=2")}, true},
		{"garbage", []*lincheck.Txn{txnOf(0, 1, ok, "a=7")}, false},
		{"aborted read", []*lincheck.Txn{txnOf(0, 1, ok, "b:>1"), txnOf(2, 3, refused, "a:>2 b?"), txnOf(2, 4, ok, "a=2")}, false},
		{"lost update", []*lincheck.Txn{txnOf(0, 9, ok, "a:>1"), txnOf(0, 9, ok, "a:>2")}, false},
		{"write cycle", []*lincheck.Txn{txnOf(0, 9, ok, "a:>1 b:2>1"), txnOf(0, 9, ok, "a:1>2 b:>2")}, false},
		{"circular reads", []*lincheck.Txn{txnOf(0, 9, ok, "a:>1 b=2"), txnOf(0, 9, ok, "a=1 b:>2")}, false},
		{"fractured read", []*lincheck.Txn{txnOf(0, 9, ok, "a:>1 b:>1"), txnOf(0, 9, ok, "a=1 b=")}, false},
		{"write skew", []*lincheck.Txn{txnOf(0, 9, ok, "a:>1 b?"), txnOf(0, 9, ok, "a? b:>2")}, false},
		{"stale read", []*lincheck.Txn{txnOf(0, 1, ok, "a:>1"), txnOf(2, 3, ok, "c="), txnOf(4, 5, ok, "a=")}, false},
		{"half of an unknown one", []*lincheck.Txn{txnOf(0, 1, unknown, "a:>1 b:>1"), txnOf(2, 3, ok, "a=1"), txnOf(4, 5, ok, "b=")}, false},
	} {
		g := &keyGroup{keys: []string{"a", "b", "c"}, history: c.history}
		if err := g.check(); (err == nil) != c.isCorrect {
			t.Errorf("%s: got the violation %v, want one: %t", c.name, err, !c.isCorrect)
		}
	}
}

func TestGroupCheckerReportsFirstWrongResponse(t *testing.T) {
	wrong := txnOf(2, 3, lincheck.Refused, "a?1 b>2")
	g := &keyGroup{keys: []string{"a", "b", "c"}, history: []*lincheck.Txn{txnOf(0, 1, lincheck.Committed, "a>1"), wrong, txnOf(4, 5, lincheck.Committed, "a=1")}}
	if err := g.check(); err == nil || !strings.HasSuffix(err.Error(), "> "+wrong.String()) {
		t.Errorf("a refusal although the condition held: got %v", err)
	}
}

// fakeStore executes transactions one at a time, and loses every 20th response.
type fakeStore struct {
	dropLast bool // lose the last write of each transaction that has several operations

	mu       sync.Mutex
	values   map[string]lincheck.Value
	requests int
}

func (s *fakeStore) execute(t *lincheck.Txn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests++
	for _, op := range t.Ops {
		if op.If != nil && op.If.Tag != s.values[op.Key].Tag {
			t.Status = lincheck.Refused
			return
		}
	}
	t.Status = lincheck.Committed
	for i, op := range t.Ops {
		result := s.values[op.Key]
		if op.Kind == lincheck.Write {
			result = lincheck.Value{Text: op.Value, Tag: strconv.Itoa(s.requests)}
		} else if op.Kind == lincheck.Remove {
			result = lincheck.Value{}
		}
		if t.Results = append(t.Results, result); !s.dropLast || i == 0 || i < len(t.Ops)-1 {
			s.values[op.Key] = result
		}
	}
	if s.requests%20 == 0 {
		t.Status, t.Results = lincheck.Unknown, nil
	}
}

func TestGroupCheckerAcceptsCorrectStoreAndRejectsBrokenStore(t *testing.T) {
	for _, broken := range []bool{false, true} {
		groups := newKeyGroups("group-")
		store := &fakeStore{dropLast: broken, values: make(map[string]lincheck.Value)}
		var clients sync.WaitGroup
		for client := range uint64(3) {
			clients.Go(func() {
				rng := rand.New(rand.NewPCG(client, 0))
				for range 500 {
					groups.Step(rng, store.execute)
				}
			})
		}
		clients.Wait()

		if err := groups.Check(); (err != nil) != broken {
			t.Errorf("broken %t: got %v", broken, err)
		}
	}
}
