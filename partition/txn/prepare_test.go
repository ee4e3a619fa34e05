package txn

import (
	"testing"

	"pipelinedht/partition"
)

func TestCoordinatorHandlesConflictsAndFailuresInPreparePhase(t *testing.T) {
	half := result(Result{Value: make([]byte, MaxReadBytes/2+partition.MaxFields)})
	runScenarios(t, []scenario{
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
		{name: "a lost Prepare ends its attempt", keys: "abc", want: "committed 0 0 0", rounds: []round{
			expect("try c1, try b1", unknown, unavailable), expect("release c1"),
			expect("try c2, try b2"), expect("decide a2"), expect("commit c2, commit b2"),
		}},
		{name: "a lost Prepare leaves no doubt", keys: "ab", err: partition.ErrUnavailable, rounds: []round{
			expect("lock b1", unknown), expect("release b1", unknown),
		}},
		{name: "the values together are too large", keys: "abc", err: ErrReadTooLarge, rounds: []round{
			expect("try c1, try b1", half, half), expect("release c1, release b1"),
		}},
	})
}
