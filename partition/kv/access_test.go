package kv_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"pipelinedht/partition/kv"
)

// fakeAccess grants one permission, for the keys with a prefix, to the caller ann.
type fakeAccess struct {
	granted kv.Permission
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
	if need == kv.Public || (c == ann && need == a.granted && strings.HasPrefix(key, a.prefix)) {
		return nil
	}
	return errDenied
}

func (a *fakeAccess) OnRevoke(_ kv.Caller, _ kv.Permission, _ string, cancel context.CancelCauseFunc) func() {
	a.cancel = cancel
	return func() {}
}

func TestEveryOperationChecksItsPermission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, op := range operations {
			for _, access := range []*fakeAccess{
				{granted: kv.ReadKeys, prefix: "a/"}, {granted: kv.WriteKeys, prefix: "a/"}, {granted: op.need, prefix: "b/"},
			} {
				var want error
				if access.granted != op.need || access.prefix != "a/" {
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
			access := &fakeAccess{granted: kv.ReadKeys}
			s, _ := newService(kv.Config{Access: access})
			var err error
			go func() { err = operations[name].run(call{t.Context(), s, ann, "k", nil}) }()
			synctest.Wait()
			access.granted = kv.Nobody
			access.cancel(errDenied)
			synctest.Wait()
			if !errors.Is(err, errDenied) {
				t.Errorf("%s: got %v, want it denied", name, err)
			}
		})
	}
}
