package txn

import (
	"slices"
	"testing"

	"pipelinedht/partition"
)

func TestCoordinatorHandlesEachOutcomeOfCommitPhase(t *testing.T) {
	runScenarios(t, []scenario{
		{name: "one line takes one round", keys: "a", idempotencyKey: "k", want: "committed 1", rounds: []round{
			expect("decide a1", result(version(1))),
		}},
		{name: "results are in the order of the lines", keys: "bac", want: "committed 2 1 3", rounds: []round{
			expect("try c1, try b1", result(version(3)), result(version(2))), expect("decide a1", result(version(1))),
			expect("commit c1, commit b1"),
		}},
		{name: "the anchor fails", keys: "ab", want: "refused failed 0", rounds: []round{
			expect("lock b1", result(version(2))), expect("decide a1", failed), expect("release b1"),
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
		{name: "the anchor's value is too large", keys: "ab", err: ErrReadTooLarge, rounds: []round{
			expect("lock b1"), expect("decide a1", status(TooLarge)), expect("release b1"),
		}},
	})
}

func TestTransactionWithIdempotencyKeyCommitsAtMostOnce(t *testing.T) {
	runScenarios(t, []scenario{
		{name: "a refusal with an idempotency key is recorded", keys: "ab", idempotencyKey: "k", want: "refused 0 failed", rounds: []round{
			expect("lock b1", failed), expect("refuse a1"),
		}},
		{name: "a line fails because of the first send", keys: "ab", idempotencyKey: "k", want: "committed before 7 8", rounds: []round{
			expect("lock b1", failed), expect("refuse a1", found(9)), expect("commit b9"),
		}},
		{name: "a repeat releases its own intents", keys: "ab", idempotencyKey: "k", want: "committed before 7 8", rounds: []round{
			expect("lock b1"), expect("decide a1", found(9)), expect("release b1"), expect("commit b9"),
		}},
		{name: "a repeat needs no space", keys: "ab", idempotencyKey: "k", want: "committed before 7 8", rounds: []round{
			expect("lock b1", noSpace), expect("abort a1", found(9)), expect("commit b9"),
		}},
		{name: "no space is final", keys: "ab", idempotencyKey: "k", err: partition.ErrNoSpace, rounds: []round{
			expect("lock b1", noSpace), expect("abort a1", status(Aborted)),
		}},
		{name: "the idempotency key is of another request", keys: "ab", idempotencyKey: "k", err: ErrIdempotencyKeyReused, rounds: []round{
			expect("lock b1"), expect("decide a1", foundOtherRequest), expect("release b1"),
		}},
	})
}

// The sweeper relies on the receipt to name all partitions with intents (T6).
func TestCommitDecisionListsParticipatingPartitions(t *testing.T) {
	c := &script{T: t, now: 1, rounds: []round{expect("try d1, try b1"), expect("decide a1"), expect("commit d1, commit b1")}}
	if _, err := c.execute("dab", "k"); err != nil || !slices.Equal(c.sent[2].Receipt.Partitions, []partition.ID{1, 3}) {
		t.Errorf("got the partitions %v, %v, want 1 and 3", c.sent[2].Receipt.Partitions, err)
	}
}

func TestReceiptOfReadWithoutIdempotencyKeyListsNoPartitions(t *testing.T) {
	c := &script{T: t, now: 1, rounds: []round{expect("lock b1"), expect("decide a1"), expect("commit b1")}}
	_, err := c.execute("ab", "")
	if got := c.sent[1].Receipt.Partitions; err != nil || len(got) > 0 {
		t.Errorf("got the partitions %v, %v, want none", got, err)
	}
}
