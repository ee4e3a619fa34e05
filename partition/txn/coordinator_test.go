package txn

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/partition"
)

// round is one call of Send: the steps that it must have, and their responses. Steps without one get Done.
type round struct {
	steps     string
	responses []response
}

type response func(*Step)

func expect(steps string, responses ...response) round { return round{steps, responses} }

func done(*Step) {}

func failed(s *Step) { s.Reply.Result.Failed = true }

func status(st Status) response { return func(s *Step) { s.Reply.Status = st } }

func fails(err error) response { return func(s *Step) { s.Err = err } }

func result(r Result) response { return func(s *Step) { s.Reply.Result = r } }

func version(v partition.Stamp) Result { return Result{Outcome: partition.Outcome{Stamp: v}} }

// found responds with a committed receipt of an attempt, for a request with two lines.
func found(attempt uint64) response {
	return func(s *Step) {
		s.Reply = Reply{Status: Found, Receipt: Receipt{
			Attempt: partition.OpID{Counter: attempt}, Committed: true, Fingerprint: s.Receipt.Fingerprint,
			Prepared: []Result{version(8)}, Anchor: version(7),
		}}
	}
}

func foundOtherRequest(s *Step) {
	found(9)(s)
	s.Reply.Receipt.Fingerprint++
}

// script is a Cluster that follows a list of rounds. It lets the coordinator retry for as long as rounds are left. Each
// key is in a partition of its own.
type script struct {
	*testing.T
	rounds   []round
	sent     []Step
	now      partition.Time
	level    partition.Level
	attempts uint64
	running  int
}

func (c *script) PartitionOf(key []byte) partition.ID { return partition.ID(key[0] - 'a') }

func (c *script) Level() partition.Level { return c.level }

func (c *script) Now() (partition.Time, error) { return c.now, nil }

func (c *script) Begin(home partition.ID) Attempt {
	c.attempts++
	c.running++
	return Attempt{ID: partition.OpID{Counter: c.attempts}, Home: home}
}

func (c *script) End(partition.OpID) { c.running-- }

func (c *script) Retry(_ partition.ID, _, outcome error) error {
	if c.now = c.now.After(time.Second); len(c.rounds) == 0 {
		return outcome
	}
	return nil
}

func (c *script) Send(steps ...*Step) {
	var names []string
	for _, s := range steps {
		names, c.sent = append(names, describe(s)), append(c.sent, *s)
	}
	got := strings.Join(names, ", ")
	if len(c.rounds) == 0 || c.rounds[0].steps != got {
		c.Fatalf("got the steps %q; the rounds that are left: %v", got, c.rounds)
	}
	for i, s := range steps {
		if s.Reply, s.Err = (Reply{}), nil; i < len(c.rounds[0].responses) {
			c.rounds[0].responses[i](s)
		}
	}
	c.rounds = c.rounds[1:]
}

// describe names a step by what it does, its key, and the number of its attempt.
func describe(s *Step) string {
	verb := map[StepKind]string{Prepare: "try", Decide: "refuse", Resolve: "release", Abort: "abort"}[s.Kind]
	switch {
	case s.Wait:
		verb = "lock"
	case s.Commit:
		verb = "commit"
	case s.Kind == Decide && s.Receipt.Committed:
		verb = "decide"
	}
	return fmt.Sprintf("%s %s%d", verb, s.Line.Op.Key, s.Attempt.ID.Counter)
}

// execute runs a request that reads each letter of keys.
func (c *script) execute(keys, idempotencyKey string) (Response, error) {
	req := &Request{IdempotencyKey: idempotencyKey}
	for _, key := range []byte(keys) {
		req.Lines = append(req.Lines, Line{Op: partition.Op{Key: []byte{key}}, Get: true})
	}
	resp, err := Execute(c, req)
	if len(c.rounds) > 0 || c.running != 0 {
		c.Errorf("it has ended with %v, the rounds %v left, and %d attempts running", err, c.rounds, c.running)
	}
	return resp, err
}

// summary is a response in short: its kind, and for each line its version or "failed".
func summary(resp Response) string {
	text := map[bool]string{true: "committed", false: "refused"}[resp.Committed]
	if resp.Repeated {
		text += " before"
	}
	for _, r := range resp.Results {
		if r.Failed {
			text += " failed"
		} else {
			text += fmt.Sprint(" ", uint64(r.Stamp))
		}
	}
	return text
}

func TestExecute(t *testing.T) {
	unknown, unavailable, noSpace := fails(partition.ErrUnknown), fails(partition.ErrUnavailable), fails(partition.ErrNoSpace)
	half := result(Result{Value: make([]byte, MaxReadBytes/2+partition.MaxFields)})
	for _, c := range []struct {
		name, keys, idempotencyKey string
		rounds                     []round
		want                       string
		err                        error
	}{
		{name: "one line takes one round", keys: "a", idempotencyKey: "k", want: "committed 1", rounds: []round{
			expect("decide a1", result(version(1))),
		}},
		{name: "results are in the order of the lines", keys: "bac", want: "committed 2 1 3", rounds: []round{
			expect("try c1, try b1", result(version(3)), result(version(2))), expect("decide a1", result(version(1))),
			expect("commit c1, commit b1"),
		}},
		{name: "it waits only while it holds no lower key", keys: "abcde", want: "committed 0 0 0 0 0", rounds: []round{
			expect("try e1, try d1, try c1, try b1", done, status(Busy), done, status(Busy)), expect("release c1"),
			expect("lock d1"), expect("try c1, try b1", done, status(Busy)), expect("lock b1"),
			expect("decide a1"), expect("commit e1, commit d1, commit c1, commit b1"),
		}},
		{name: "it does not wait if a release fails", keys: "abc", err: partition.ErrUnavailable, rounds: []round{
			expect("try c1, try b1", status(Busy)), expect("release b1", unknown),
		}},
		{name: "a line fails", keys: "abc", want: "refused 0 failed 0", rounds: []round{
			expect("try c1, try b1", result(version(3)), failed), expect("release c1"),
		}},
		{name: "the anchor fails", keys: "ab", want: "refused failed 0", rounds: []round{
			expect("lock b1", result(version(2))), expect("decide a1", failed), expect("release b1"),
		}},
		{name: "a refusal with a key is recorded", keys: "ab", idempotencyKey: "k", want: "refused 0 failed", rounds: []round{
			expect("lock b1", failed), expect("refuse a1"),
		}},
		{name: "a line fails because of the first send", keys: "ab", idempotencyKey: "k", want: "committed before 7 8", rounds: []round{
			expect("lock b1", failed), expect("refuse a1", found(9)), expect("commit b9"),
		}},
		{name: "a repeat releases its own intents", keys: "ab", idempotencyKey: "k", want: "committed before 7 8", rounds: []round{
			expect("lock b1"), expect("decide a1", found(9)), expect("release b1"), expect("commit b9"),
		}},
		{name: "a repeat needs no space", keys: "ab", idempotencyKey: "k", want: "committed before 7 8", rounds: []round{
			expect("lock b1", noSpace), expect("abort 1", found(9)), expect("commit b9"),
		}},
		{name: "no space is final", keys: "ab", idempotencyKey: "k", err: partition.ErrNoSpace, rounds: []round{
			expect("lock b1", noSpace), expect("abort 1", status(Aborted)),
		}},
		{name: "the key is of another request", keys: "ab", idempotencyKey: "k", err: ErrKeyReused, rounds: []round{
			expect("lock b1"), expect("decide a1", foundOtherRequest), expect("release b1"),
		}},
		{name: "a lost Prepare ends its attempt", keys: "abc", want: "committed 0 0 0", rounds: []round{
			expect("try c1, try b1", unknown, unavailable), expect("release c1"),
			expect("try c2, try b2"), expect("decide a2"), expect("commit c2, commit b2"),
		}},
		{name: "a lost Prepare leaves no doubt", keys: "ab", err: partition.ErrUnavailable, rounds: []round{
			expect("lock b1", unknown), expect("release b1", unknown),
		}},
		{name: "a lost Decide was committed", keys: "ab", want: "committed 7 2", rounds: []round{
			expect("lock b1", result(version(2))), expect("decide a1", unknown), expect("abort 1", unavailable),
			expect("abort 1", found(1)), expect("commit b1"),
		}},
		{name: "a lost Decide was not", keys: "ab", want: "committed 0 0", rounds: []round{
			expect("lock b1"), expect("decide a1", unknown), expect("abort 1", status(Aborted)), expect("release b1"),
			expect("lock b2"), expect("decide a2"), expect("commit b2"),
		}},
		{name: "in doubt it releases nothing", keys: "ab", err: partition.ErrUnknown, rounds: []round{
			expect("lock b1"), expect("decide a1", unknown), expect("abort 1", unavailable),
		}},
		{name: "after the deadline the receipt may be gone", keys: "ab", err: partition.ErrUnknown, rounds: []round{
			expect("lock b1"), expect("decide a1", unknown), expect("abort 1", status(TooLate)),
		}},
		{name: "a Decide is too late", keys: "ab", err: errTooLate, rounds: []round{
			expect("lock b1"), expect("decide a1", status(TooLate)), expect("release b1"),
		}},
		{name: "it responds when all is resolved", keys: "abc", want: "committed 0 0 0", rounds: []round{
			expect("try c1, try b1"), expect("decide a1"), expect("commit c1, commit b1", done, unknown), expect("commit b1"),
		}},
		{name: "a committed request is never called unavailable", keys: "ab", err: partition.ErrUnknown, rounds: []round{
			expect("lock b1"), expect("decide a1"), expect("commit b1", unavailable),
		}},
		{name: "the values together are too large", keys: "abc", err: ErrReadTooLarge, rounds: []round{
			expect("try c1, try b1", half, half), expect("release c1, release b1"),
		}},
		{name: "the anchor's value is too large", keys: "ab", err: ErrReadTooLarge, rounds: []round{
			expect("lock b1"), expect("decide a1", status(TooLarge)), expect("release b1"),
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			resp, err := (&script{T: t, rounds: c.rounds, now: 1}).execute(c.keys, c.idempotencyKey)
			if !errors.Is(err, c.err) || err == nil && summary(resp) != c.want {
				t.Errorf("got %q, %v, want %q, %v", summary(resp), err, c.want, c.err)
			}
			if errors.Is(err, partition.ErrUnknown) && errors.Is(err, partition.ErrUnavailable) {
				t.Errorf("the error %q says both that it may have taken effect and that it has not", err)
			}
		})
	}
}

// All attempts have the first one's deadline (T5). With an idempotency key they share a receipt, and otherwise not.
func TestWhatAttemptsShare(t *testing.T) {
	for _, key := range []string{"", "k"} {
		c := &script{T: t, now: 1, rounds: []round{expect("decide a1", status(Aborted)), expect("decide a2")}}
		if _, err := c.execute("a", key); err != nil {
			t.Fatal(err)
		}
		if first, second := c.sent[0].Attempt, c.sent[1].Attempt; first.Deadline != second.Deadline || (first.Receipt == second.Receipt) != (key != "") {
			t.Errorf("with the key %q the attempts are %+v and %+v", key, first, second)
		}
	}
}

// The sweeper relies on the receipt to name all partitions with intents (T6).
func TestDecideNamesTheParticipants(t *testing.T) {
	c := &script{T: t, now: 1, rounds: []round{expect("try d1, try b1"), expect("decide a1"), expect("commit d1, commit b1")}}
	if _, err := c.execute("dab", "k"); err != nil || !slices.Equal(c.sent[2].Receipt.Partitions, []partition.ID{1, 3}) {
		t.Errorf("got the partitions %v, %v, want 1 and 3", c.sent[2].Receipt.Partitions, err)
	}
}

func TestAnonymousReadNamesNoParticipants(t *testing.T) {
	c := &script{T: t, now: 1, rounds: []round{expect("lock b1"), expect("decide a1"), expect("commit b1")}}
	_, err := c.execute("ab", "")
	if got := c.sent[1].Receipt.Partitions; err != nil || len(got) > 0 {
		t.Errorf("got the partitions %v, %v, want none", got, err)
	}
}

func TestRepeatIsRecognizedAcrossLevelsAndOrders(t *testing.T) {
	const before, after = partition.TxnLevel, partition.ReceiptLevel
	for _, c := range []struct {
		name          string
		first, second partition.Level
		keys, want    string
	}{
		{"in another order", after, after, "ab", "committed before 7 8"},
		{"after the level has risen", before, after, "ba", "committed before 8 7"},
		{"at a node that has yet to learn of the level", after, before, "ba", "committed before 8 7"},
	} {
		t.Run(c.name, func(t *testing.T) {
			first := &script{T: t, now: 1, level: c.first, rounds: []round{expect("lock b1"), expect("decide a1"), expect("commit b1")}}
			if _, err := first.execute("ba", "k"); err != nil {
				t.Fatal(err)
			}
			stored := first.sent[1].Receipt.Fingerprint
			if c.first == before && stored != fingerprint([]Line{first.sent[0].Line, first.sent[1].Line}) {
				t.Error("an older node would not recognize the receipt")
			}
			receipt := func(s *Step) {
				found(9)(s)
				s.Reply.Receipt.Fingerprint = stored
				if s.Receipt.Fingerprint != stored {
					s.Reply.Receipt.Prepared, s.Reply.Receipt.Anchor = nil, Result{}
				}
			}
			rounds := []round{expect("lock b1"), expect("decide a1", receipt)}
			if c.first != c.second {
				rounds = append(rounds, expect("abort 1", receipt))
			}
			rounds = append(rounds, expect("release b1"), expect("commit b9"))
			resp, err := (&script{T: t, now: 1, level: c.second, rounds: rounds}).execute(c.keys, "k")
			if err != nil || summary(resp) != c.want {
				t.Errorf("got %q, %v, want %q", summary(resp), err, c.want)
			}
		})
	}
}

// A new idempotency key would apply such a repeat a second time.
func TestReorderedRepeatOfOlderLevelIsNotToldToChangeItsKey(t *testing.T) {
	for name, c := range map[string]struct {
		receipt Receipt
		want    error
	}{
		"of the older level":  {Receipt{Committed: true, Partitions: []partition.ID{1}}, errMayBeReordered},
		"of the newer level":  {Receipt{Committed: true, Partitions: []partition.ID{1}, DecidedAt: 1}, ErrKeyReused},
		"of other partitions": {Receipt{Committed: true, Partitions: []partition.ID{2}}, ErrKeyReused},
		"of a refusal":        {Receipt{}, ErrKeyReused},
	} {
		c.receipt.Fingerprint = 3
		respond := func(s *Step) { s.Reply = Reply{Status: Found, Receipt: c.receipt} }
		rounds := []round{expect("lock b1"), expect("decide a1", respond), expect("release b1")}
		_, err := (&script{T: t, now: 1, level: partition.ReceiptLevel, rounds: rounds}).execute("ab", "k")
		if !errors.Is(err, ErrKeyReused) || err.Error() != c.want.Error() {
			t.Errorf("with a receipt %s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestValueThatReceiptLacksIsReadAgain(t *testing.T) {
	withoutValue := func(s *Step) {
		found(1)(s)
		s.Reply.Receipt.Anchor.LacksValue = true
	}
	for stamp, want := range map[partition.Stamp]error{7: nil, 9: partition.ErrUnknown} {
		again := Result{Outcome: partition.Outcome{Stamp: stamp}, Value: []byte("large")}
		c := &script{T: t, now: 1, rounds: []round{
			expect("lock b1"), expect("decide a1", fails(partition.ErrUnknown)), expect("abort 1", withoutValue),
			expect("commit b1"), expect("decide a2", result(again)),
		}}
		resp, err := c.execute("ab", "")
		if !errors.Is(err, want) || err == nil && string(resp.Results[0].Value) != "large" {
			t.Errorf("with the version %d now and 7 then: got %+v, %v, want the error %v", stamp, resp, err, want)
		}
	}
}

// One token must not get the response of another by using the same idempotency key.
func TestClientsDoNotShareReceipts(t *testing.T) {
	name := func(client string) Name {
		req := &Request{Lines: []Line{{Op: partition.Op{Key: []byte("a")}}}, IdempotencyKey: "k", Client: client}
		return newCoordinator(&script{T: t}, req).nameFor("k")
	}
	if name("alice") == name("bob") {
		t.Error("the name of a receipt does not depend on the client")
	}
}

func TestSettle(t *testing.T) {
	refused := func(s *Step) {
		found(1)(s)
		s.Reply.Receipt.Committed = false
	}
	release := expect("release b1, release c1")
	for name, c := range map[string]struct {
		rounds    []round
		committed bool
		err       error
	}{
		"committed":            {rounds: []round{expect("abort 1", found(1)), expect("commit b1, commit c1")}, committed: true},
		"another attempt was":  {rounds: []round{expect("abort 1", found(2)), release}},
		"refused":              {rounds: []round{expect("abort 1", refused), release}},
		"not decided":          {rounds: []round{expect("abort 1", status(Aborted)), release}},
		"long after":           {rounds: []round{expect("abort 1", status(TooLate)), release}},
		"no word of a receipt": {rounds: []round{expect("abort 1", fails(partition.ErrUnknown))}, err: partition.ErrUnknown},
		"a Resolve fails": {
			rounds:    []round{expect("abort 1", found(1)), expect("commit b1, commit c1", done, fails(partition.ErrNotPrimary))},
			committed: true, err: partition.ErrNotPrimary,
		},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := &script{T: t, rounds: c.rounds}
			committed, err := Settle(cluster, Attempt{ID: partition.OpID{Counter: 1}}, [][]byte{[]byte("b"), []byte("c")}, false)
			if committed != c.committed || !errors.Is(err, c.err) || len(cluster.rounds) > 0 {
				t.Errorf("got %v, %v, with the rounds %v left", committed, err, cluster.rounds)
			}
		})
	}
}
