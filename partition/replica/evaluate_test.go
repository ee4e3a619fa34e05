package replica

import (
	"testing"
	"time"

	"pipelinedht/partition"
)

// The node that accepted a restore may have a clock that is ahead of the primary's. The restore must not raise the
// timestamps of other keys more than a put does, unless the client may write all keys.
func TestRestoreOfOnlyAbsentKeysDoesNotAdoptFutureTimestamp(t *testing.T) {
	n := newServingPrimary(onePartition(1))
	restore := func(ticket Ticket, ifAbsent bool, seen Lookup) (partition.Entry, partition.Outcome) {
		op := putOp(uint64(ticket))
		op.Kind, op.Timestamp, op.Value, op.Condition.IfAbsent = partition.OpRestore, 5000, []byte("v"), ifAbsent
		return n.replicas[0].primary.evaluate(op, &seen, 1000)
	}
	old := Lookup{Read: true, Found: true, Record: partition.Record{Timestamp: 900}}
	if e, _ := restore(1, true, Lookup{Read: true}); e.Kind != partition.EntryPut || e.Timestamp != 1000 || e.KeepsTimestamp {
		t.Errorf("over nothing: got %+v, want a put with version 1000", e)
	}
	if e, out := restore(2, true, old); e.Kind != 0 || !out.Failed || out.Timestamp != 900 {
		t.Errorf("over a value: got %+v, %+v, want that it stays", e, out)
	}
	if e, _ := restore(3, false, old); e.Timestamp != 5000 {
		t.Errorf("of all keys: got %+v, want version 5000", e)
	}
}

func TestEvaluateAdd(t *testing.T) {
	n := newServingPrimary(onePartition(1))
	n.clock.known = true
	value := func(text string) []byte {
		return partition.Content{Bytes: []byte(text), MediaType: "text/plain"}.Value()
	}
	stored := func(value []byte) Lookup {
		return Lookup{Read: true, Found: true, Record: partition.Record{Timestamp: 900, Expires: 1 << 60, Value: value}}
	}
	limit := func(n int64) *int64 { return &n }
	none := Lookup{Read: true}

	for _, c := range []struct {
		name  string
		seen  Lookup
		add   partition.Add
		when  partition.Condition
		want  partition.Outcome
		value string // "": nothing is written
	}{
		{name: "to nothing", seen: none, add: partition.Add{By: 7}, value: "7\x00"},
		{name: "to a deleted key", seen: Lookup{Read: true, Found: true, Record: partition.Record{Timestamp: 1, Tombstone: true}},
			add: partition.Add{By: -7}, value: "-7\x00"},
		{name: "to a number", seen: stored(value(" 5\n")), add: partition.Add{By: -7}, value: string(value("-2"))},
		{name: "up to the limit", seen: stored(value("5")), add: partition.Add{By: 2, Max: limit(7)}, value: string(value("7"))},
		{name: "above the limit", seen: stored(value("5")), add: partition.Add{By: 3, Max: limit(7)}, want: partition.Outcome{Failed: true, Sum: 5}},
		{name: "up, still below the minimum", seen: stored(value("-5")), add: partition.Add{By: 3, Min: limit(0)}, value: string(value("-2"))},
		{name: "down, still above the maximum", seen: stored(value("9")), add: partition.Add{By: -1, Max: limit(7)}, value: string(value("8"))},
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
		e, out := n.replicas[0].primary.evaluate(op, &c.seen, 1000)

		if c.value == "" {
			c.want.Existed, c.want.Timestamp = c.seen.live(), c.seen.Record.Timestamp
			if out != c.want || e.Kind != 0 {
				t.Errorf("%s: got %+v and the entry %+v, want %+v", c.name, out, e, c.want)
			}
			continue
		}

		number, err := partition.ContentOf([]byte(c.value))
		sum, _ := number.Number()
		if err != nil || out.Failed || string(e.Value) != c.value || e.Sum != sum || e.Timestamp != 1000 {
			t.Errorf("%s: got %+v and the entry %+v with %q, want %q", c.name, out, e, e.Value, c.value)
		}
		if c.seen.live() != (e.Expires == c.seen.Record.Expires) || e.Expires == 0 {
			t.Errorf("%s: the value expires at %d, before at %d: only a new value gets a TTL", c.name, e.Expires, c.seen.Record.Expires)
		}
	}
}
