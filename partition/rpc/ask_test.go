package rpc

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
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

// TestTheLastReleaseIsUnderstood compares the messages with those of the last release, which are in
// testdata/release.txt. Nodes of both releases work together while a cluster is upgraded.
func TestTheLastReleaseIsUnderstood(t *testing.T) {
	text, err := os.ReadFile("testdata/release.txt")
	if err != nil {
		t.Fatal(err)
	}
	sent := make(map[string][]byte)
	for line := range strings.Lines(string(text)) {
		if name, code, ok := strings.Cut(strings.TrimSpace(line), ": "); ok {
			if sent[name], err = hex.DecodeString(code); err != nil {
				t.Fatal(err)
			}
		}
	}
	check := func(name string, body []byte, again func(sent []byte) (body []byte, err error)) {
		want, ok := sent[name]
		if delete(sent, name); !ok || !bytes.Equal(body, want) {
			t.Errorf("%s: %x is sent, the last release sends %x", name, body, want)
		}
		if body, err := again(want); err != nil || !bytes.Equal(body, want) {
			t.Errorf("%s: the last release's %x is taken for %x, %v", name, want, body, err)
		}
	}
	for name, q := range questions() {
		check(name, join(EncodeRequest(q)), func(sent []byte) ([]byte, error) {
			q, err := DecodeRequest(sent)
			if err != nil {
				return nil, err
			}
			return join(EncodeRequest(q)), nil
		})
	}
	for name, a := range answers() {
		check(name+" answer", join(EncodeResponse(a.Call, a.err)), func(sent []byte) ([]byte, error) {
			q := asked(a.Call)
			err := DecodeResponse(q, sent)
			if errors.Is(err, errMalformedAnswer) {
				return nil, err
			}
			return join(EncodeResponse(q, err)), nil
		})
	}
	for name := range sent {
		t.Errorf("%s is not tested", name)
	}
}

// The last release knows no adds, so they have no samples of it.
func TestAddsSurviveTheWire(t *testing.T) {
	limit := int64(-3)
	for _, add := range []partition.Add{{}, {By: 1 << 62, Max: &limit}, {By: -1 << 63, Min: &limit}, {By: 1, Max: new(int64), Min: &limit}} {
		op := partition.Op{Kind: partition.OpAdd, Attempt: 1, Term: 7, Key: []byte("hits"), Value: []byte{}, Add: add}
		sent := partition.Outcome{Failed: true, NoNumber: add.By == 0, Sum: add.By, Stamp: 7}
		q, err := DecodeRequest(join(EncodeRequest(&Write{Op: op})))
		if err != nil || !reflect.DeepEqual(q, &Write{Op: op}) {
			t.Errorf("%+v arrives as %+v, %v", op, q, err)
		}
		one := &Write{Op: op}
		err = DecodeResponse(one, join(EncodeResponse(&Write{Op: op, Outcome: sent}, nil)))
		if err != nil || one.Outcome != sent {
			t.Errorf("%+v comes back as %+v, %v", sent, one.Outcome, err)
		}
		batch := func(out partition.Outcome) *Batch {
			return &Batch{Requests: []*partition.Request{{Op: op, Outcome: out}}}
		}
		many := batch(partition.Outcome{})
		err = DecodeResponse(many, join(EncodeResponse(batch(sent), nil)))
		if err != nil || many.Requests[0].Outcome != sent {
			t.Errorf("in a batch %+v comes back as %+v, %v", sent, many.Requests[0].Outcome, err)
		}
	}
}

func FuzzReadQuestion(f *testing.F) {
	f.Add(join(EncodeRequest(&Write{Op: partition.Op{
		Kind: partition.OpAdd, Attempt: 1, Term: 7, Key: []byte("hits"), Add: partition.Add{By: -1, Min: new(int64)},
	}})))
	for _, q := range questions() {
		f.Add(join(EncodeRequest(q)))
	}
	f.Add(join(EncodeRequest(&Write{Op: partition.Op{Kind: partition.OpPut, Attempt: 1, Term: 7, Key: []byte("k"), KeepEnd: true}})))
	f.Fuzz(func(t *testing.T, body []byte) {
		q, err := DecodeRequest(body)
		if err != nil {
			return
		}
		if again, err := DecodeRequest(join(EncodeRequest(q))); err != nil || !reflect.DeepEqual(again, q) {
			t.Errorf("%x is read as %+v, and that as %+v, %v", body, q, again, err)
		}
	})
}

func FuzzReadAnswer(f *testing.F) {
	for _, a := range answers() {
		f.Add(join(EncodeResponse(a.Call, a.err)))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		for name, like := range questions() {
			q, again := asked(like), asked(like)
			err := DecodeResponse(q, body)
			if errors.Is(err, errMalformedAnswer) {
				continue
			}
			second := DecodeResponse(again, join(EncodeResponse(q, err)))
			if fmt.Sprint(second) != fmt.Sprint(err) || !bytes.Equal(join(EncodeResponse(again, second)), join(EncodeResponse(q, err))) {
				t.Errorf("%s: %x is read as %+v, %v, and that as %+v, %v", name, body, q, err, again, second)
			}
		}
	})
}

// An error from another node must never promise more than that node did. If "nothing took effect" came
// without being sure, a write would be carried out twice.
func TestAnErrorKeepsItsKindAndItsText(t *testing.T) {
	for _, c := range []struct {
		name   string
		err    error
		kind   error
		text   string
		commit partition.Seq
	}{
		{"with detail", fmt.Errorf("%w: partition 3 has 1 of 2", partition.ErrUnavailable), partition.ErrUnavailable, "partition 3 has 1 of 2", 0},
		{"not the primary", partition.ErrNotPrimary, partition.ErrNotPrimary, partition.ErrNotPrimary.Error(), 0},
		{"old ID, with the commit sequence", partition.ErrOldID, partition.ErrOldID, partition.ErrOldID.Error(), 1 << 40},
		{"unknown", partition.ErrUnknown, partition.ErrUnknown, partition.ErrUnknown.Error(), 0},
		{"unknown before what promises more", errors.Join(partition.ErrUnavailable, partition.ErrUnknown), partition.ErrUnknown, "", 0},
		{"of no kind", errors.New("of no kind"), partition.ErrUnknown, "of no kind", 0},
		{"long text is cut", errors.New(strings.Repeat("x", 5000)), partition.ErrUnknown, strings.Repeat("x", maxErrorText), 0},
		{"text that is not UTF-8", errors.New("\xff\xfe"), partition.ErrUnknown, partition.ErrUnknown.Error(), 0},
	} {
		var got Write
		err := DecodeResponse(&got, join(EncodeResponse(&Write{Outcome: partition.Outcome{Commit: c.commit}}, c.err)))
		if !errors.Is(err, c.kind) || !strings.Contains(err.Error(), c.text) || got.Outcome.Commit != c.commit {
			t.Errorf("%s: got %v (commit %d), want %v with %q (commit %d)", c.name, err, got.Outcome.Commit, c.kind, c.text, c.commit)
		}
		for _, other := range errorKinds[1:] {
			if other != c.kind && errors.Is(err, other) {
				t.Errorf("%s: %v also is %v", c.name, err, other)
			}
		}
	}
	if err := DecodeResponse(new(Write), join(EncodeResponse(new(Write), partition.ErrNoSpace))); !errors.Is(err, partition.ErrNoSpace) {
		t.Errorf("no space: got %v", err)
	}
}

func TestAMalformedAnswerSaysThatAnythingMayHaveHappened(t *testing.T) {
	for _, body := range [][]byte{nil, {}, {0}, {0, 0}, {1}, {9, 0}, {255, 255, 255}, append(join(EncodeResponse(new(Write), nil)), 0)} {
		if err := DecodeResponse(new(Write), body); !errors.Is(err, partition.ErrUnknown) {
			t.Errorf("answer %x: got %v", body, err)
		}
	}
}

func TestACallMayBeAskedAgainThatHasAnError(t *testing.T) {
	answered := &Batch{Requests: []*partition.Request{{Read: true}}}
	again := &Batch{Requests: []*partition.Request{{Read: true, Err: partition.ErrNotPrimary}}}
	if err := DecodeResponse(again, join(EncodeResponse(answered, nil))); err != nil || again.Requests[0].Err != nil {
		t.Errorf("a good answer is read as %v, %v", err, again.Requests[0].Err)
	}
}

// A message that is copied while it grows takes twice the memory and time.
func TestLargeMessagesGetTheirRoomAtOnce(t *testing.T) {
	var items []partition.Listed
	var ops []*partition.Request
	for i := range 1000 {
		key, value := fmt.Append(nil, "key", i), make([]byte, 100)
		items = append(items, partition.Listed{Key: key, Record: partition.Record{Stamp: 1797526574215038, Value: value}})
		ops = append(ops, &partition.Request{Op: partition.Op{Kind: partition.OpPut, Attempt: 1, Term: 7, Key: key, Value: value}})
	}
	for _, c := range []struct {
		q        Call
		response bool
	}{{&Batch{Requests: ops}, false}, {&SnapshotPage{Items: items}, true}, {&List{Page: partition.Page{Items: items}}, true}} {
		encode := EncodeRequest
		if c.response {
			encode = func(q Call) ([]byte, []byte) { return EncodeResponse(q, nil) }
		}
		head, _ := encode(c.q)
		if got := room(c.q, c.response); got < len(head) || got > 2*len(head) {
			t.Errorf("%T: a message of %d bytes gets room for %d", c.q, len(head), got)
		}
	}
}

func TestACountTravelsBothWays(t *testing.T) {
	q := &Count{Partitions: []partition.ID{3, 700}, Prefix: []byte("a"), After: []byte("a1"), Resume: []byte("a2")}
	got, err := DecodeRequest(join(EncodeRequest(q)))
	if err != nil || !reflect.DeepEqual(got, q) {
		t.Fatalf("got %+v, %v, want %+v", got, err, q)
	}
	answered := *q
	answered.Keys, answered.Finished, answered.Resume = 300, 1, []byte("a9")
	if err := DecodeResponse(q, join(EncodeResponse(&answered, nil))); err != nil || !reflect.DeepEqual(q, &answered) {
		t.Errorf("got %+v, %v, want %+v", q, err, answered)
	}
	answered.Finished = 3
	if err := DecodeResponse(q, join(EncodeResponse(&answered, nil))); !errors.Is(err, errMalformedAnswer) {
		t.Errorf("more partitions are finished than were asked for: got %v", err)
	}
}
