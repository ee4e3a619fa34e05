package kv_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"pipelinedht/partition/kv"
)

// fakeAccess grants one permission, for the keys with a prefix, to the caller ann.
type fakeAccess struct {
	granted []kv.Permission
	prefix  string
	cancel  context.CancelCauseFunc // of the last OnRevoke
}

var (
	ann       = kv.Caller{Token: "ann", NumTokens: 1}
	errDenied = &kv.Error{Code: kv.PermissionDenied, Err: errors.New("denied")}
)

func (*fakeAccess) Restricts() bool           { return true }
func (*fakeAccess) NameOf(c kv.Caller) string { return c.Token }

func (a *fakeAccess) Authorize(c kv.Caller, need kv.Permission, key string) error {
	if need == kv.Public || (c == ann && slices.Contains(a.granted, need) && strings.HasPrefix(key, a.prefix)) {
		return nil
	}
	return errDenied
}

func (a *fakeAccess) OnRevoke(_ kv.Caller, _ kv.Permission, _ string, cancel context.CancelCauseFunc) func() {
	a.cancel = cancel
	return func() {}
}

func TestEveryOperationChecksItsPermission(t *testing.T) {
	both := []kv.Permission{kv.ReadKeys, kv.WriteKeys}
	synctest.Test(t, func(t *testing.T) {
		for name, op := range operations {
			needs := []kv.Permission{op.need}
			if strings.HasSuffix(name, "add") {
				needs = both
			}

			for _, access := range []*fakeAccess{
				{granted: both[:1], prefix: "a/"}, {granted: both[1:], prefix: "a/"}, {granted: needs, prefix: "a/"}, {granted: both, prefix: "b/"},
			} {
				var want error
				if !slices.Equal(access.granted, needs) || access.prefix != "a/" {
					want = errDenied
				}
				s, table := newService(kv.Config{Access: access})
				err := op.run(call{t.Context(), s, ann, "a/k", nil})
				if !errors.Is(err, want) || (table.calls > 0) != (want == nil) {
					t.Errorf("%s with %+v: got %v and %d calls of the table, want %v", name, access, err, table.calls, want)
				}
			}
		}
	})
}

func TestRevocationEndsWatchAndLongPoll(t *testing.T) {
	for _, name := range []string{"watch", "wait"} {
		synctest.Test(t, func(t *testing.T) {
			access := &fakeAccess{granted: []kv.Permission{kv.ReadKeys}}
			s, _ := newService(kv.Config{Access: access})
			var err error
			go func() { err = operations[name].run(call{t.Context(), s, ann, "k", nil}) }()
			synctest.Wait()
			access.granted = nil
			access.cancel(errDenied)
			synctest.Wait()
			if !errors.Is(err, errDenied) {
				t.Errorf("%s: got %v, want it denied", name, err)
			}
		})
	}
}
