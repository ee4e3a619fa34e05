package rpc

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"pipelinedht/partition"
)

var (
	listed = []partition.Listed{
		{Key: []byte("a"), Record: partition.Record{Stamp: 1797526574215038, Value: []byte("value")}, TTL: time.Minute},
		{Key: []byte("a/"), Record: partition.Record{Value: []byte{}}},
		{Key: []byte("b\x00\xff"), LeftOut: true, Record: partition.Record{Stamp: 7}},
	}
	ops = []partition.Op{
		{Kind: partition.OpPut, ID: partition.OpID{Node: 3, Incarnation: 2, Counter: 900}, Attempt: 1, MadeAfter: 1200, Term: 38,
			Key: []byte("greeting"), Value: []byte("hello")},
		{Kind: partition.OpPut, ID: partition.OpID{Node: 1 << 63, Incarnation: 1, Counter: 1 << 40}, Attempt: 300, Term: 1,
			Condition: partition.Condition{IfAbsent: true}, TTL: 90 * time.Second, Key: []byte("k"), Value: []byte("v")},
		{Kind: partition.OpDelete, Attempt: 1, Term: 7, Condition: partition.Condition{IfPresent: true}, Key: []byte("\x00\xff/")},
		{Kind: partition.OpRenew, Attempt: 1, Term: 7, Condition: partition.Condition{IfStamp: []partition.Stamp{9, 1 << 50}},
			TTL: time.Second, Key: []byte("k")},
		{Kind: partition.OpPut, Attempt: 1, Term: 7, Condition: partition.Condition{IfStamp: []partition.Stamp{}}, Key: []byte("k")},
		{Kind: partition.OpImport, Attempt: 1, Term: 7, Stamp: 1797526574215038, Since: 12, Key: []byte("k"), Value: []byte("old")},
		{Kind: partition.OpRestore, Attempt: 1, Term: 7, Stamp: 5, TTL: time.Hour, Key: []byte("k"), Value: []byte("saved")},
	}
	results = []partition.Result{
		{},
		{Found: true, TTL: time.Second, Record: partition.Record{Stamp: 1797526574215038, Value: []byte("hello")}},
		{Found: true, Record: partition.Record{Stamp: 9, LeftOut: 16 << 20}},
	}
	outcomes = []partition.Outcome{{}, {Failed: true, Existed: true, Stamp: 1797526574215038, Commit: 1201}, {Existed: true}}
)

func pollOf(closed partition.Stamp, last Part) *Poll {
	last.Partition = 1023
	return &Poll{Version: 41, Wait: true, Prefix: []byte("a"), Bytes: 21845, Closed: closed, Parts: []Part{
		{}, {Partition: 3, At: Place{Kind: AfterEntry, Entry: partition.EntryID{Term: 38, Seq: 1200}}}, last,
	}}
}

func requests() []*partition.Request {
	return []*partition.Request{
		{Read: true, Op: partition.Op{Key: []byte("greeting")}}, {Read: true, Op: partition.Op{Key: []byte("k")}}, {Op: ops[0]}, {Op: ops[3]},
	}
}

// questions returns samples of all kinds of questions.
func questions() map[string]Call {
	samples := map[string]Call{
		"read":    &Read{Key: []byte("greeting"), MaxBytes: 65536},
		"await 0": &Await{&partition.Wait{Key: []byte("k"), Not: []partition.Stamp{0, 1797526574215038}}},
		"await 1": &Await{&partition.Wait{Key: []byte("lock"), Absent: true, Writes: true, Place: 300}},
		"list 0":  &List{Listing: partition.Listing{Partitions: []partition.ID{0}, Bytes: 1 << 20}},
		"list 1": &List{Listing: partition.Listing{Partitions: []partition.ID{3, 7, 1023}, Prefix: []byte("a"), After: []byte("a/"),
			Delimiter: []byte("/"), Values: true, Limit: 9, Bytes: 5}},
		"piece 0": &SnapshotPage{Partition: 700, MaxBytes: 65536},
		"piece 1": &SnapshotPage{Partition: 1, View: 1<<63 + 1, After: []byte("k"), MaxBytes: 1},
		"poll":    pollOf(0, Part{At: Place{Kind: AfterStamp, Stamp: 1797526574215038}}),
		"batch":   &Batch{Requests: requests()},
	}
	for i, op := range ops {
		samples[fmt.Sprint("write ", i)] = &Write{Op: op}
	}
	return samples
}

// response is a Call with its answer, or with an error in its place.
type response struct {
	Call
	err error
}

// answers returns samples of all kinds of answers.
func answers() map[string]response {
	prefix := listed[1]
	prefix.IsPrefix = true
	polled := pollOf(1797526574215038, Part{State: Partial})
	polled.Parts[0].State = Refused
	polled.Parts[2].MoveTo(partition.EntryID{Term: 38, Seq: 1201})
	for i, item := range listed {
		polled.Parts[2].Changes = append(polled.Parts[2].Changes, Change{Listed: item, Deleted: i == 2})
	}
	batch := requests()
	batch[0].Result, batch[1].Err, batch[2].Outcome = results[1], partition.ErrNotPrimary, outcomes[1]
	batch[3].Err, batch[3].Outcome.Commit = partition.ErrOldID, 1201
	samples := map[string]response{
		"await":  {&Await{&partition.Wait{Place: 300}}, nil},
		"list 0": {new(List), nil},
		"list 1": {&List{Refused: []partition.ID{7, 9}, Page: partition.Page{
			Next: []byte("b"), Items: []partition.Listed{listed[0], prefix, listed[2]},
		}}, nil},
		"piece 0": {&SnapshotPage{After: []byte("k"), Items: listed}, nil},
		"piece 1": {&SnapshotPage{View: 1<<63 + 1, After: []byte("k"), Needs: 1 << 24}, nil},
		"poll":    {polled, nil},
		"batch":   {&Batch{Requests: batch}, nil},
	}
	for i, res := range results {
		samples[fmt.Sprint("read ", i)] = response{&Read{Result: res}, nil}
	}
	for i, out := range outcomes {
		samples[fmt.Sprint("write ", i)] = response{&Write{Outcome: out}, nil}
	}
	noSpace := &remoteError{partition.ErrNoSpace, "unavailable, nothing took effect: no disk space"} // only the kind has a meaning
	for i, err := range []error{
		partition.ErrUnknown, noSpace, fmt.Errorf("%w: too few copies", partition.ErrUnavailable), partition.ErrNotPrimary,
		partition.ErrOldID, errors.New("something else"),
	} {
		samples[fmt.Sprint("error ", i)] = response{&Write{Outcome: partition.Outcome{Commit: partition.Seq(i)}}, err}
	}
	return samples
}

func join(head, rest []byte) []byte { return slices.Concat(head, rest) }

// asked returns a Call like q that has no answer yet.
func asked(q Call) Call {
	switch q := q.(type) {
	case *Batch:
		return &Batch{Requests: requests()}
	case *Poll:
		return pollOf(0, Part{})
	case *Await:
		return &Await{new(partition.Wait)}
	default:
		return newCall(q.opcode())
	}
}
