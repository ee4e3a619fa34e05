package replica

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"
	"weak"

	"pipelinedht/partition"
)

func TestAnImportIsRefusedByAPrimaryThatDoesNotKnowTheJoiner(t *testing.T) {
	n := New(DefaultConfig(1, 1), nil, start)
	m := onePartition(1)
	m.Peers = append(m.Peers, partition.Peer{ID: 7, Incarnation: 1, UpAt: 10, Importing: true})
	n.SetMap(m, start)
	op := &partition.Op{
		ID: partition.OpID{Node: 7, Incarnation: 1, Counter: 1}, Attempt: 1, Term: 10, Since: 11,
		Kind: partition.OpImport, Stamp: 500, Key: []byte("k"), Value: []byte("old"),
	}
	accepted, _, err := n.Propose(1, op, Seen{Read: true}, start, 1000)
	if accepted || !errors.Is(err, partition.ErrUnavailable) {
		t.Errorf("at version 10, Since 11: accepted %v, %v, want ErrUnavailable", accepted, err)
	}
	op.Since = 10
	if accepted, _, err := n.Propose(2, op, Seen{Read: true}, start, 1000); !accepted {
		t.Errorf("at version 10, Since 10: %v, want accepted", err)
	}
}

// A node that was removed in the middle of its import continues the import until it learns of its removal.
func TestAnImportOfANodeThatWasRemovedIsRefused(t *testing.T) {
	n := New(DefaultConfig(1, 1), nil, start)
	n.SetMap(onePartition(1), start) // in which nobody is importing: deletes leave no tombstones
	for _, kind := range []partition.OpKind{partition.OpImport, partition.OpImportDelete} {
		op := &partition.Op{
			ID: partition.OpID{Node: 7, Incarnation: 1, Counter: uint64(kind)}, Attempt: 1, Term: 10, Since: 9,
			Kind: kind, Stamp: 500, Key: []byte("deleted"),
		}
		if accepted, _, err := n.Propose(1, op, Seen{Read: true}, start, 1000); accepted || !errors.Is(err, partition.ErrUnavailable) {
			t.Errorf("kind %d: accepted %v, %v, want ErrUnavailable", kind, accepted, err)
		}
	}
}

// A rescue writes lost records of a partition again while only one copy is in sync, fewer than a removal
// needs. If the import waited for more copies, neither would ever happen.
func TestAnImportDoesNotWaitForTheRemovalOfAnExpiredValue(t *testing.T) {
	n := New(DefaultConfig(1, 1), nil, start)
	m := onePartition(1, 7)
	m.Table[0].MinInSync = 2
	n.SetMap(m, start)
	n.clock.known = true
	op := &partition.Op{
		ID: partition.OpID{Node: 7, Incarnation: 1, Counter: 1}, Attempt: 1, Term: 10, Since: 9,
		Kind: partition.OpImport, Stamp: 500, Key: []byte("k"), Value: []byte("acknowledged"),
	}
	seen := Seen{Read: true, Found: true, Record: partition.Record{Stamp: 400, Expires: 1}}
	if accepted, _, err := n.Propose(1, op, seen, start, 1000); !accepted {
		t.Errorf("an import over a value that has expired: %v, want accepted", err)
	}
}

// The node that accepted a restore may have a clock that is ahead of the primary's. The restore must not lift
// the versions of other keys more than a put does, unless the client may write all of these keys.
func TestARestoreOfAFewKeysLiftsNoVersions(t *testing.T) {
	n := served(onePartition(1))
	restore := func(ticket Ticket, ifAbsent bool, seen Seen) (partition.Entry, partition.Outcome) {
		op := putOp(uint64(ticket))
		op.Kind, op.Stamp, op.Value, op.Condition.IfAbsent = partition.OpRestore, 5000, []byte("v"), ifAbsent
		return n.copies[0].primary.judge(op, &seen, 1000)
	}
	old := Seen{Read: true, Found: true, Record: partition.Record{Stamp: 900}}
	if e, _ := restore(1, true, Seen{Read: true}); e.Kind != partition.EntryPut || e.Stamp != 1000 || e.Import {
		t.Errorf("over nothing: got %+v, want a put with version 1000", e)
	}
	if e, out := restore(2, true, old); e.Kind != 0 || !out.Failed || out.Stamp != 900 {
		t.Errorf("over a value: got %+v, %+v, want that it stays", e, out)
	}
	if e, _ := restore(3, false, old); e.Stamp != 5000 {
		t.Errorf("of all keys: got %+v, want version 5000", e)
	}
}

func TestAdd(t *testing.T) {
	n := served(onePartition(1))
	n.clock.known = true
	value := func(text string) []byte {
		return partition.Content{Bytes: []byte(text), MediaType: "text/plain"}.Value()
	}
	stored := func(value []byte) Seen {
		return Seen{Read: true, Found: true, Record: partition.Record{Stamp: 900, Expires: 1 << 60, Value: value}}
	}
	limit := func(n int64) *int64 { return &n }
	none := Seen{Read: true}
	for _, c := range []struct {
		name  string
		seen  Seen
		add   partition.Add
		when  partition.Condition
		want  partition.Outcome
		value string // "": nothing is written
	}{
		{name: "to nothing", seen: none, add: partition.Add{By: 7}, value: "7\x00"},
		{name: "to a deleted key", seen: Seen{Read: true, Found: true, Record: partition.Record{Stamp: 1, Tombstone: true}},
			add: partition.Add{By: -7}, value: "-7\x00"},
		{name: "to a number", seen: stored(value(" 5\n")), add: partition.Add{By: -7}, value: string(value("-2"))},
		{name: "up to the limit", seen: stored(value("5")), add: partition.Add{By: 2, Max: limit(7)}, value: string(value("7"))},
		{name: "above the limit", seen: stored(value("5")), add: partition.Add{By: 3, Max: limit(7)}, want: partition.Outcome{Failed: true, Sum: 5}},
		{name: "up, still below the least", seen: stored(value("-5")), add: partition.Add{By: 3, Min: limit(0)}, value: string(value("-2"))},
		{name: "down, still above the most", seen: stored(value("9")), add: partition.Add{By: -1, Max: limit(7)}, value: string(value("8"))},
		{name: "below the limit", seen: none, add: partition.Add{By: -1, Min: limit(0)}, want: partition.Outcome{Failed: true}},
		{name: "beyond 64 bits", seen: stored(value("9223372036854775807")), add: partition.Add{By: 1},
			want: partition.Outcome{Failed: true, Sum: 1<<63 - 1}},
		{name: "far below 64 bits", seen: stored(value("-2")), add: partition.Add{By: -1 << 63}, want: partition.Outcome{Failed: true, Sum: -2}},
		{name: "to another version", seen: stored(value("5")), add: partition.Add{By: 1}, when: partition.Condition{IfAbsent: true},
			want: partition.Outcome{Failed: true, Sum: 5}},
		{name: "to a text", seen: stored(value("five")), add: partition.Add{By: 1}, want: partition.Outcome{Failed: true, NoNumber: true}},
		{name: "to a large value", seen: stored(nil), add: partition.Add{By: 1}, want: partition.Outcome{Failed: true, NoNumber: true}},
	} {
		op := putOp(1)
		op.Kind, op.Add, op.Condition, op.TTL = partition.OpAdd, c.add, c.when, time.Hour
		e, out := n.copies[0].primary.judge(op, &c.seen, 1000)
		if c.value == "" {
			c.want.Existed, c.want.Stamp = c.seen.live(), c.seen.Record.Stamp
			if out != c.want || e.Kind != 0 {
				t.Errorf("%s: got %+v and the entry %+v, want %+v", c.name, out, e, c.want)
			}
			continue
		}
		number, err := partition.ContentOf([]byte(c.value))
		sum, _ := number.Number()
		if err != nil || out.Failed || string(e.Value) != c.value || e.Sum != sum || e.Stamp != 1000 {
			t.Errorf("%s: got %+v and the entry %+v with %q, want %q", c.name, out, e, e.Value, c.value)
		}
		if c.seen.live() != (e.Expires == c.seen.Record.Expires) || e.Expires == 0 {
			t.Errorf("%s: the value ends at %d, before at %d: only a new value gets a time to live", c.name, e.Expires, c.seen.Record.Expires)
		}
	}
}

func TestCountersGoOnWhileDisksAreFull(t *testing.T) {
	n := served(onePartition(1))
	n.SetFull(true, start)
	old := Seen{Read: true, Found: true, Record: partition.Record{Stamp: 1, Value: []byte("5\x00")}}
	for i, c := range []struct {
		seen Seen
		err  error
	}{{Seen{Read: true}, partition.ErrNoSpace}, {old, nil}} {
		op := putOp(uint64(i + 1))
		op.Kind, op.Add.By = partition.OpAdd, 1
		if accepted, _, err := n.Propose(Ticket(i+1), op, c.seen, start, 1000); accepted != (c.err == nil) || !errors.Is(err, c.err) {
			t.Errorf("the key has a value: %v: accepted %v, %v; want %v", c.seen.Found, accepted, err, c.err)
		}
	}
}

// staleAck plays a short history: a primary gets an acknowledgement that its backup sent in an earlier term, of an entry
// with the same sequence.
func staleAck() error {
	m := onePartition(1, 2)
	m.Table[0].InSync = m.Table[0].Target
	n := New(DefaultConfig(1, 1), nil, start)
	n.SetMap(m, start)
	n.Receive(2, 1, &Report{Term: 10}, start)
	n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: start, Taken: 9}, start)
	put := &partition.Op{ID: partition.OpID{Node: 7, Incarnation: 1, Counter: 1}, Attempt: 1, Term: 10, Kind: partition.OpPut, Key: []byte("k")}
	if accepted, _, err := n.Propose(1, put, Seen{}, start, 1000); !accepted {
		return fmt.Errorf("the write was not taken: %w", err)
	}
	n.Messages()
	n.Stored(n.Writes(0), start)
	n.Receive(2, 1, &AckBatch{[]Ack{{Term: 9, Seq: 1}}}, start)
	if r := n.Ready(); len(r.Responses) > 0 {
		return fmt.Errorf("invariant 3: answered %+v with an acknowledgement of term 9", r.Responses)
	}
	n.Receive(2, 1, &AckBatch{[]Ack{{Term: 10, Seq: 1}}}, start)
	if r := n.Ready(); len(r.Responses) != 1 || r.Responses[0].Err != nil {
		return fmt.Errorf("acknowledged in its own term: answers %+v, want one", r.Responses)
	}
	return nil
}

// jumpedClock plays a short history: a node starts again on a machine whose time of day has jumped an hour ahead, while
// another one ran on.
func jumpedClock() error {
	m := onePartition(1, 2)
	cfg := DefaultConfig(1, 1)
	cfg.Time = partition.Time(time.Hour / time.Microsecond)
	n := New(cfg, nil, start)
	n.SetMap(m, start)
	if t := n.Time(start); t != 0 {
		return fmt.Errorf("it goes by its own time of day, %v, and has not heard the others", t)
	}
	n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: start, Taken: 9, Time: 5_000_000}, start.Add(time.Millisecond))
	if t := n.Time(start.Add(time.Millisecond)); t != 5_000_000 {
		return fmt.Errorf("the time is %d after another node has said that it is 5,000,000", t)
	}
	return nil
}

func TestANodeThatStartsAsksForTheTime(t *testing.T) {
	if err := jumpedClock(); err != nil {
		t.Error(err)
	}
}

func TestAnAcknowledgementOfAnotherTermCountsForNothing(t *testing.T) {
	if err := staleAck(); err != nil {
		t.Error(err)
	}
}

// A peer that lies could fill the memory with messages for terms that never come.
func TestNothingIsKeptForTermsToCome(t *testing.T) {
	n := served(inSync(1, 2))
	var sent []weak.Pointer[AppendBatch]
	for term := partition.Term(11); term < 100; term++ {
		m := &AppendBatch{Appends: []Append{{Term: term, Entries: make([]partition.Entry, 100)}}}
		sent = append(sent, weak.Make(m))
		n.Receive(2, 1, m, start)
	}
	runtime.GC()
	if kept := slices.DeleteFunc(sent, func(m weak.Pointer[AppendBatch]) bool { return m.Value() == nil }); len(kept) > 0 {
		t.Errorf("%d messages are kept", len(kept))
	}
	runtime.KeepAlive(n)
}

func TestAFullNodeThatIsAloneTakesDeletesAndNoValues(t *testing.T) {
	n := served(onePartition(1))
	if accepted, _, err := n.Propose(1, putOp(1), Seen{}, start, 1000); !accepted {
		t.Fatal(err)
	}
	n.SetFull(true, start)
	accepted, _, err := n.Propose(2, putOp(2), Seen{}, start, 1000)
	if accepted || !errors.Is(err, partition.ErrNoSpace) || !errors.Is(err, partition.ErrUnavailable) {
		t.Errorf("a put: accepted %t, %v, want ErrNoSpace", accepted, err)
	}
	del := putOp(3)
	del.Kind = partition.OpDelete
	if accepted, _, err := n.Propose(3, del, Seen{}, start, 1000); !accepted {
		t.Errorf("a delete: %v, want it taken", err)
	}
	n.SetFull(false, start)
	if accepted, _, err := n.Propose(4, putOp(4), Seen{}, start, 1000); !accepted {
		t.Errorf("a put with space again: %v", err)
	}
}
