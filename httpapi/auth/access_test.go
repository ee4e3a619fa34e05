package auth_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi/auth"
	"pipelinedht/partition/kv"
)

// codeOf returns the Code of an error, or 0 if it has none.
func codeOf(err error) kv.Code {
	if refusal, ok := errors.AsType[*kv.Error](err); ok {
		return refusal.Code
	}
	return 0
}

// tokenLine returns a line of the tokens file, for a token that is the same as its name.
func tokenLine(name, permissions string) string {
	return fmt.Sprintf("%s %x %s\n", name, sha256.Sum256([]byte(name)), permissions)
}

func withToken(token string) kv.Caller { return kv.Caller{Token: token, NumTokens: 1} }

// writeTokens writes a new tokens file, and returns its path.
func writeTokens(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func openAccess(t *testing.T, path string) *auth.Access {
	t.Helper()
	access, err := auth.OpenAccess(auth.AccessConfig{Tokens: path, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return access
}

func TestTLSOnlyRejectsPlainRemoteCallers(t *testing.T) {
	access, err := auth.OpenAccess(auth.AccessConfig{TLSOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	for address, want := range map[string]kv.Code{"127.0.0.1:1": 0, "[::1]:1": 0, "192.0.2.1:1": kv.PermissionDenied, "": kv.PermissionDenied} {
		if err := access.Authorize(kv.Caller{Address: address}, kv.ReadKeys, "k"); codeOf(err) != want {
			t.Errorf("from %q: got %v, want code %d", address, err, want)
		}
	}
}

func TestTLSOnlyNamesVariableForPrivateCA(t *testing.T) {
	access, err := auth.OpenAccess(auth.AccessConfig{TLSOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	if err := access.Authorize(kv.Caller{Address: "192.0.2.1:1"}, kv.ReadKeys, "k"); err == nil || !strings.Contains(err.Error(), "DHT_CA") {
		t.Errorf("got %v, want an error that names DHT_CA", err)
	}
}

func TestTokenHasOnlyItsPermissions(t *testing.T) {
	access := openAccess(t, writeTokens(t, tokenLine("reader", "read:a/")+tokenLine("other", "write:a/ read:b/ metrics")))
	for caller, want := range map[kv.Caller]kv.Code{
		withToken("reader"):             0,
		withToken("other"):              kv.PermissionDenied,
		withToken("unknown"):            kv.Unauthenticated,
		{Token: "reader", NumTokens: 2}: kv.Unauthenticated,
		{}:                              kv.NoToken,
	} {
		if err := access.Authorize(caller, kv.ReadKeys, "a/k"); codeOf(err) != want {
			t.Errorf("%+v: got %v, want code %d", caller, err, want)
		}
	}
}

func TestChangedFileRevokesPermissionOfLongRequest(t *testing.T) {
	path := writeTokens(t, tokenLine("web", "read:"))
	synctest.Test(t, func(t *testing.T) {
		access := openAccess(t, path)
		var revoked error
		defer access.OnRevoke(withToken("web"), kv.ReadKeys, "k", func(cause error) { revoked = cause })()
		if err := os.WriteFile(path, []byte(tokenLine("web", "read:other/")), 0o600); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			time.Sleep(time.Second)
			access.EndLost()
		}
		if codeOf(revoked) != kv.PermissionDenied {
			t.Errorf("got %v, want the permission denied", revoked)
		}
	})
}

func TestPermissionCoversOnlyKeysThatStartWithItsPrefix(t *testing.T) {
	access := openAccess(t, writeTokens(t, tokenLine("reader", "read:a/")))
	for _, key := range []string{"b/a/k", "ba/", "A/k", "a", ""} {
		if err := access.Authorize(withToken("reader"), kv.ReadKeys, key); codeOf(err) != kv.PermissionDenied {
			t.Errorf("%q: got %v, want the permission denied", key, err)
		}
	}
}
