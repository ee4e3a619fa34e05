package lincheck

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// txnOf parses a transaction such as "a=1 b:1>2 c>3 d?1": a get of a that returns 1, a put of 2 into b if it is 1, a
// blind put of c, and a check of d.
func txnOf(called, returned time.Duration, status Status, ops string) *Txn {
	t := &Txn{Called: called, Returned: returned, Status: status}
	for text := range strings.FieldsSeq(ops) {
		op, result := Op{Kind: Read, Key: text[:1]}, Value{}
		switch rest := text[2:]; text[1] {
		case '=':
			result.Text = rest
		case '?':
			op.If = &Value{Text: rest}
		case '>':
			op.Kind, op.Value = Write, rest
		case ':':
			before, after, _ := strings.Cut(rest, ">")
			op.Kind, op.Value, op.If = Write, after, &Value{Text: before}
		}
		t.Ops, t.Results = append(t.Ops, op), append(t.Results, result)
	}
	return t
}

func TestListAppendCheckerDetectsTransactionAnomalies(t *testing.T) {
	const ok = Committed
	for _, c := range []struct {
		name    string
		history []*Txn
		want    []string // in the error of CheckLists; nil: the history is correct
	}{
		{"serial", []*Txn{txnOf(0, 1, ok, "a:>1 b:>1"), txnOf(2, 3, ok, "a:1>2 b?1"), txnOf(4, 5, ok, "a=2 b=1")}, nil},
		{"a read overlaps a write", []*Txn{txnOf(0, 3, ok, "a:>1"), txnOf(1, 4, ok, "a="), txnOf(1, 2, ok, "a=1")}, nil},
		{"unknown, and late", []*Txn{txnOf(0, 1, Unknown, "a:>1 b:>1"), txnOf(2, 3, ok, "a= b="), txnOf(4, 5, ok, "a=1 b=1")}, nil},
		{"unknown, and never", []*Txn{txnOf(0, 1, Unknown, "a:>1"), txnOf(2, 3, ok, "a:>2"), txnOf(4, 5, ok, "a=2")}, nil},
		{"garbage", []*Txn{txnOf(0, 1, ok, "a=7")}, []string{"garbage read"}},
		{"aborted read", []*Txn{txnOf(0, 1, ok, "b:>1"), txnOf(2, 3, Refused, "a:>2 b?"), txnOf(2, 4, ok, "a=2")}, []string{"aborted read"}},
		{"lost update", []*Txn{txnOf(0, 9, ok, "a:>1"), txnOf(0, 9, ok, "a:>2")}, []string{"lost update"}},
		{"write cycle", []*Txn{txnOf(0, 9, ok, "a:>1 b:2>1"), txnOf(0, 9, ok, "a:1>2 b:>2")}, []string{"these 2 ", "ww:"}},
		{"circular reads", []*Txn{txnOf(0, 9, ok, "a:>1 b=2"), txnOf(0, 9, ok, "a=1 b:>2")}, []string{"these 2 ", "wr:"}},
		{"fractured read", []*Txn{txnOf(0, 9, ok, "a:>1 b:>1"), txnOf(0, 9, ok, "a=1 b=")}, []string{"wr:", "rw:"}},
		{"write skew", []*Txn{txnOf(0, 9, ok, "a:>1 b?"), txnOf(0, 9, ok, "a? b:>2")}, []string{"these 2 ", "rw:"}},
		{"stale read", []*Txn{txnOf(0, 1, ok, "a:>1"), txnOf(2, 3, ok, "c="), txnOf(4, 5, ok, "a=")}, []string{"these 2 ", "real time:", "rw:"}},
		{"half of an unknown one", []*Txn{txnOf(0, 1, Unknown, "a:>1 b:>1"), txnOf(2, 3, ok, "a=1"), txnOf(4, 5, ok, "b=")},
			[]string{"these 3 ", "wr:", "real time:", "rw:"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			err := CheckLists(c.history)
			if (err == nil) != (c.want == nil) {
				t.Fatalf("got %v, want %q", err, c.want)
			}
			for _, want := range c.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("%q is missing in %v", want, err)
				}
			}
		})
	}
}

// fakeStore executes transactions one at a time, and loses every 20th response.
type fakeStore struct {
	dropLast bool // it forgets the last write of each transaction with several operations

	mu       sync.Mutex
	values   map[string]Value
	requests int
}

func (s *fakeStore) execute(t *Txn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests++
	for _, op := range t.Ops {
		if op.If != nil && op.If.Tag != s.values[op.Key].Tag {
			t.Status = Refused
			return
		}
	}
	t.Status = Committed
	for i, op := range t.Ops {
		result := s.values[op.Key]
		if op.Kind == Write {
			result = Value{op.Value, strconv.Itoa(s.requests)}
		} else if op.Kind == Remove {
			result = Value{}
		}
		if t.Results = append(t.Results, result); !s.dropLast || i == 0 || i < len(t.Ops)-1 {
			s.values[op.Key] = result
		}
	}
	if s.requests%20 == 0 {
		t.Status, t.Results = Unknown, nil
	}
}

func TestListAppendCheckFailsOnlyForBrokenStore(t *testing.T) {
	for _, broken := range []bool{false, true} {
		lists := NewLists("list-", 6)
		store := &fakeStore{dropLast: broken, values: make(map[string]Value)}
		var clients sync.WaitGroup
		for client := range uint64(3) {
			clients.Go(func() {
				rng := rand.New(rand.NewPCG(client, 0))
				for range 500 {
					lists.Step(rng, store.execute)
				}
			})
		}
		clients.Wait()

		if err := lists.Check(); (err != nil) != broken {
			t.Errorf("broken %t: got %v", broken, err)
		}
	}
}
