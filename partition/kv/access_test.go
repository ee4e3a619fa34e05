package kv_test

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition/kv"
)

func TestEveryOperationChecksItsPermission(t *testing.T) {
	path := writeTokens(t, tokenLine("reader", "read:a/")+tokenLine("writer", "write:a/")+tokenLine("other", "read:b/ write:b/ metrics"))
	allowed := map[kv.Permission]string{kv.ReadKeys: "reader", kv.WriteKeys: "writer"}
	synctest.Test(t, func(t *testing.T) {
		access := openAccess(t, path)
		for name, op := range operations {
			for token, want := range map[string]kv.Code{
				"reader": kv.PermissionDenied, "writer": kv.PermissionDenied, "other": kv.PermissionDenied, "unknown": kv.Unauthenticated,
			} {
				s, table := newService(kv.Config{Access: access})
				err := op.run(call{t.Context(), s, withToken(token), "a/k", nil})
				if token == allowed[op.need] {
					if err != nil || table.calls == 0 {
						t.Errorf("%s by %s: got %v and %d calls of the table, want success", name, token, err, table.calls)
					}
				} else if codeOf(err) != want || table.calls > 0 {
					t.Errorf("%s by %s: got %v and %d calls of the table, want code %d and none", name, token, err, table.calls, want)
				}
			}
		}
	})
}

func TestTLSOnlyRefusesPlainRemoteCallers(t *testing.T) {
	access, err := kv.OpenAccess(kv.AccessConfig{TLSOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	s, _ := newService(kv.Config{Access: access})
	for address, want := range map[string]kv.Code{"127.0.0.1:1": 0, "[::1]:1": 0, "192.0.2.1:1": kv.PermissionDenied, "": kv.PermissionDenied} {
		if err := s.Authorize(kv.Caller{Address: address}, kv.ReadKeys, "k"); codeOf(err) != want {
			t.Errorf("from %q: got %v, want code %d", address, err, want)
		}
	}
}

func TestRevocationEndsWatchAndLongPoll(t *testing.T) {
	for _, name := range []string{"watch", "wait"} {
		path := writeTokens(t, tokenLine("web", "read:"))
		synctest.Test(t, func(t *testing.T) {
			access := openAccess(t, path)
			s, _ := newService(kv.Config{Access: access})
			done := make(chan error)
			go func() { done <- operations[name].run(call{t.Context(), s, withToken("web"), "k", nil}) }()
			synctest.Wait()
			if err := os.WriteFile(path, []byte(tokenLine("web", "read:other/")), 0o600); err != nil {
				t.Fatal(err)
			}
			start := time.Now()
			for range 3 {
				time.Sleep(time.Second)
				access.EndLost()
			}
			if err := <-done; codeOf(err) != kv.PermissionDenied || time.Since(start) > 5*time.Second {
				t.Errorf("%s: got %v after %v, want it denied within seconds", name, err, time.Since(start))
			}
		})
	}
}
