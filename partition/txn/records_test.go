package txn

import (
	"bytes"
	"encoding/hex"
	"reflect"
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// The bytes in this file are on users' disks. Never change them: a new field needs a new sample.

var (
	sampleID      = partition.OpID{Node: 3, Incarnation: 2, Counter: 900}
	sampleAttempt = Attempt{
		ID: sampleID, Receipt: Name([]byte("0123456789abcdef")), Deadline: 1 << 40, Cluster: 77, Home: 700, Term: 38,
	}
	sampleIntent = Intent{Attempt: sampleAttempt, Write: partition.Entry{
		LogRecord: partition.LogRecord{Kind: partition.EntryPut, Existed: true}, Expires: 300, PreviousExpiry: 5, Value: []byte("new"),
	}}
	sampleReceipt = Receipt{
		Attempt: sampleID, Committed: true, Fingerprint: 0x0101, Partitions: []partition.ID{4, 1023},
		Prepared: []Result{
			{Existed: true, Timestamp: 9, Expires: 300, Value: []byte("old")},
			{Failed: true, NoNumber: true, Value: []byte{}},
		},
		Anchor: Result{Outcome: partition.Outcome{Timestamp: 10, Sum: -2}, Value: []byte{}},
	}
	sampleLines = []Operation{
		{Op: partition.Op{Kind: partition.OpPut, Key: []byte("a"), Value: []byte("v"), TTL: time.Minute, Condition: partition.Condition{IfAbsent: true}}},
		{Op: partition.Op{Kind: partition.OpPut, Key: []byte("b"), KeepExpiry: true, Condition: partition.Condition{IfTimestamp: []partition.Timestamp{9, 300}}}},
		{Op: partition.Op{Kind: partition.OpAdd, Key: []byte("c"), Add: partition.Add{By: -1, Min: new(int64(-5)), Max: new(int64(5))}}},
		{Op: partition.Op{Kind: partition.OpDelete, Key: []byte("d"), Condition: partition.Condition{IfPresent: true}}},
		{Op: partition.Op{Key: []byte("e")}, Get: true},
	}
)

const (
	storedIntent  = "03028407" + "1030313233343536373839616263646566" + "808080808020" + "4dbc0526" + "0101ac0205036e6577"
	storedReceipt = "03028407" + "01" + "8102" + "0204ff07" + "02" + "040900ac02036f6c64" + "0300000000" + "000a030000"
)

func TestIntentEncodingIsStable(t *testing.T) {
	checkStored(t, storedIntent, sampleIntent, sampleIntent.Value(), IntentOf)
}

func TestReceiptEncodingIsStable(t *testing.T) {
	checkStored(t, storedReceipt, sampleReceipt, sampleReceipt.Value(), ReceiptOf)
}

func TestNewerIntentAndReceiptFieldsHaveStableEncoding(t *testing.T) {
	intent := Intent{Attempt: sampleAttempt, Write: sampleIntent.Write, TTL: 7}
	const attempt = "03028407" + "1030313233343536373839616263646566" + "808080808020" + "4dbc0526"
	checkStored(t, attempt+"010307ac0205036e6577", intent, intent.Value(), IntentOf)
	receipt := Receipt{
		Attempt: sampleID, Committed: true, DecidedAt: 300, Partitions: []partition.ID{4},
		Prepared: []Result{{AwaitsCommit: true, Value: []byte{}}}, Anchor: Result{LacksValue: true, Value: []byte{}},
	}
	checkStored(t, "03028407"+"03ac02"+"00"+"0104"+"01"+"0800000000"+"1000000000", receipt, receipt.Value(), ReceiptOf)
}

func TestFieldsOfMovedAnchorsHaveStableEncoding(t *testing.T) {
	const attempt = "03028407" + "1030313233343536373839616263646566" + "808080808020" + "4dbc0526"
	yielding := Intent{Attempt: sampleAttempt, Write: sampleIntent.Write, Yields: true}
	checkStored(t, attempt+"0105ac0205036e6577", yielding, yielding.Value(), IntentOf)
	guarding := Intent{Attempt: sampleAttempt, Write: sampleIntent.Write, Yields: true, GuardsReceipt: true}
	checkStored(t, attempt+"010dac0205036e6577", guarding, guarding.Value(), IntentOf)

	receipt := Receipt{
		Attempt: sampleID, Committed: true, DecidedAt: 300, AnchorRank: 1, Fingerprint: 0x0101, Partitions: []partition.ID{4},
		Prepared: []Result{{Value: []byte{}}}, Anchor: Result{Value: []byte{}},
	}
	checkStored(t, "03028407"+"07ac0201"+"8102"+"0104"+"01"+"0000000000"+"0000000000", receipt, receipt.Value(), ReceiptOf)
}

func checkStored[T any](t *testing.T, stored string, want T, encoded []byte, decode func([]byte) (T, error)) {
	t.Helper()
	if got := hex.EncodeToString(encoded); got != stored {
		t.Fatalf("the format has changed:\n got %s\nwant %s", got, stored)
	}
	if got, err := decode(encoded); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
	for n := range encoded {
		if _, err := decode(encoded[:n]); err == nil {
			t.Errorf("the first %d bytes are accepted", n)
		}
	}
	if _, err := decode(append(encoded, 0)); err == nil {
		t.Error("a byte too many is accepted")
	}
}

// A retry may reach a node of another release, which must find the receipt and recognise the request.
func TestHiddenKeysAndFingerprintAreStable(t *testing.T) {
	const prefix = "ff9c41e70bd268b51e83fa37c954ad06"
	named, anonymous := nameOf([]byte("client"), []byte("key"), []byte("anchor")), anonymousName(sampleID)
	for want, key := range map[string][]byte{
		prefix + "69" + "6b": IntentKey([]byte("k")),
		prefix + "72" + "9f3d863c7260da358df0780653a2a04e": named.ReceiptKey(),
		prefix + "72" + "64b516ff2bbb64a863d37258b517d217": anonymous.ReceiptKey(),
	} {
		if got := hex.EncodeToString(key); got != want || !IsHidden(key) {
			t.Errorf("got the key %s, want %s, and hidden", got, want)
		}
	}
	if got, want := fingerprint(sampleLines), uint64(0xd45fc12e2f33532f); got != want {
		t.Errorf("got the fingerprint %#x, want %#x", got, want)
	}
}

func TestIsHiddenRequiresFullPrefix(t *testing.T) {
	for _, key := range []string{"", "k", HiddenPrefix[:len(HiddenPrefix)-1], "k" + HiddenPrefix} {
		if IsHidden(key) {
			t.Errorf("%q is hidden", key)
		}
	}
	if key, ok := LockedKey(IntentKey([]byte("k"))); !ok || string(key) != "k" {
		t.Errorf("the intent on k locks %q, %v", key, ok)
	}
	if _, ok := LockedKey(new(Name).ReceiptKey()); ok {
		t.Error("a receipt locks a key")
	}
}

func TestReceiptNamesDifferForInputsWithSameConcatenation(t *testing.T) {
	if nameOf([]byte("ab"), []byte("c")) == nameOf([]byte("a"), []byte("bc")) {
		t.Error("a client can choose a key that gives it the receipt of another")
	}
}

func TestFingerprintCoversEveryField(t *testing.T) {
	seen := map[uint64]string{fingerprint(sampleLines): "nothing", fingerprint(sampleLines[1:]): "the number of lines"}
	for name, change := range map[string]func(l []Operation){
		"order":        func(l []Operation) { l[0], l[1] = l[1], l[0] },
		"kind":         func(l []Operation) { l[3].Op.Kind = 0 },
		"key":          func(l []Operation) { l[0].Op.Key = []byte("x") },
		"value":        func(l []Operation) { l[0].Op.Value = []byte("x") },
		"TTL":          func(l []Operation) { l[0].Op.TTL++ },
		"KeepExpiry":   func(l []Operation) { l[1].Op.KeepExpiry = false },
		"IfAbsent":     func(l []Operation) { l[0].Op.Condition.IfAbsent = false },
		"IfPresent":    func(l []Operation) { l[3].Op.Condition.IfPresent = false },
		"a version":    func(l []Operation) { l[1].Op.Condition.IfTimestamp = []partition.Timestamp{9, 301} },
		"no version":   func(l []Operation) { l[1].Op.Condition.IfTimestamp = []partition.Timestamp{} },
		"any version":  func(l []Operation) { l[1].Op.Condition.IfTimestamp = nil },
		"amount":       func(l []Operation) { l[2].Op.Add.By = 1 },
		"minimum":      func(l []Operation) { l[2].Op.Add.Min = new(int64) },
		"no minimum":   func(l []Operation) { l[2].Op.Add.Min = nil },
		"maximum":      func(l []Operation) { l[2].Op.Add.Max = new(int64) },
		"get or check": func(l []Operation) { l[4].Get = false },
	} {
		lines := slices.Clone(sampleLines)
		change(lines)

		if other, ok := seen[fingerprint(lines)]; ok {
			t.Errorf("a change of %s gives the same fingerprint as one of %s", name, other)
		}
		seen[fingerprint(lines)] = name
	}
}

// T5: a receipt outlives the deadline of every attempt that may ask for it, also by a clock that is behind.
func TestReceiptExpiresAfterDeadlineOfLastPossibleRetry(t *testing.T) {
	const first = partition.Time(1 << 40)
	deadline, lastDeadline := first.After(Timeout), first.After(RetryWindow).After(Timeout)
	if got := deadline.Until(new(Receipt).Expiry(deadline)); got < Timeout/2 {
		t.Errorf("a receipt without an idempotency key outlives its deadline by %v", got)
	}
	if got := lastDeadline.Until(sampleReceipt.Expiry(deadline)); got < Timeout/2 {
		t.Errorf("a receipt outlives the deadline of its last retry by %v", got)
	}
}

func TestIsObsolete(t *testing.T) {
	r := Receipt{Partitions: []partition.ID{0, 2}}
	for _, c := range []struct {
		oldest []partition.Time
		want   bool
	}{
		{[]partition.Time{101, 0, 101}, true}, // partition 1 does not matter
		{[]partition.Time{101, 101, 100}, false},
		{[]partition.Time{0, 101, 101}, false}, // a primary has not responded
		{[]partition.Time{101}, true},          // the receipt is from a cluster with more partitions
	} {
		if got := r.IsObsolete(100, c.oldest); got != c.want {
			t.Errorf("with the oldest intents %v: got %v", c.oldest, got)
		}
	}
}

func encode(code func(*wire.Coder)) []byte {
	c := wire.Encoder(0)
	code(&c)
	return c.Whole()
}

// No input makes a decoder panic, and what it accepts survives a round trip.
func FuzzDecoders(f *testing.F) {
	f.Add(sampleIntent.Value())
	f.Add(sampleReceipt.Value())
	f.Add(encode((&Reply{Status: Found, Receipt: sampleReceipt}).Code))
	for i, line := range sampleLines {
		f.Add(encode((&Step{Kind: StepKind(1 + i), Term: 1, Attempt: sampleAttempt, Operation: line, Receipt: sampleReceipt}).Code))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		checkRoundTrip(t, input, (*Intent).code)
		checkRoundTrip(t, input, (*Receipt).code)
		checkRoundTrip(t, input, (*Step).Code)
		checkRoundTrip(t, input, (*Reply).Code)
	})
}

func checkRoundTrip[T any](t *testing.T, input []byte, code func(*T, *wire.Coder)) {
	var first, second T
	in := wire.Decoder(bytes.Clone(input))
	if code(&first, &in); in.End() != nil {
		return
	}
	in = wire.Decoder(encode(func(c *wire.Coder) { code(&first, c) }))
	if code(&second, &in); in.End() != nil || !reflect.DeepEqual(first, second) {
		t.Errorf("%x decodes as %+v, and that as %+v, %v", input, first, second, in.End())
	}
}
