package auth_test

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/httpapi/auth"
	"pipelinedht/partition/kv"
)

// NewToken has to escape a prefix: in the file, "#" starts a comment, and a space another permission.
func TestNewTokenGrantsExactlyWhatWasRequested(t *testing.T) {
	for _, c := range []struct{ permission, key, other string }{
		{"read:#private/", "#private/k", "k"}, {"read:a b", "a b", "a"}, {"read:a%20b", "a b", "a%20b"}, {"read:a%2Fb", "a/b", "a%2Fb"},
		{"read:%23", "#", "k"}, {"read:a:b,c", "a:b,c", "a"}, {"read:\"q\"", `"q"`, "q"}, {"read:é\u00a0", "é\u00a0k", "é"}, {"read:%FF%00", "\xff\x00", "k"},
		{"read:a\nb", "a\nb", "a"}, {"read:users/", "users/7", "user"}, {"read:+", "+", " "}, {"read:%2523", "%23", "#"},
	} {
		text, line, err := auth.NewToken("web", []string{c.permission})
		if err != nil {
			t.Errorf("%s: %v", c.permission, err)
			continue
		}
		access := openAccess(t, writeTokens(t, line))
		if err := access.Authorize(withToken(text), kv.ReadKeys, c.key); err != nil {
			t.Errorf("%s, written as %q: %v", c.permission, line, err)
		}
		if err := access.Authorize(withToken(text), kv.ReadKeys, c.other); codeOf(err) != kv.PermissionDenied {
			t.Errorf("%s, written as %q: it may read %q", c.permission, line, c.other)
		}
	}
	for _, name := range []string{"a#b", "#", "a b", "a\u00a0b", "", "a:b", ";a", "//a", "--a"} {
		if _, line, err := auth.NewToken(name, nil); err == nil {
			t.Errorf("the name %q is written as %q", name, line)
		}
	}
}

func TestTokensFileErrorsNameTheLine(t *testing.T) {
	hash := strings.Repeat("0123456789abcdef", 4)
	empty := sha256.Sum256(nil)
	for text, want := range map[string]string{
		"":                                      "has no tokens",
		"# only this":                           "has no tokens",
		"web":                                   "line 1: write the name, the token's hash and its permissions",
		"\nweb " + hash:                         "line 2: write the name",
		"web abc read:":                         "line 1: the second field is not a SHA-256",
		"web " + hash + "00 read:":              "line 1: the second field is not a SHA-256",
		"web " + hash + " read":                 `line 1: unknown permission "read": write read:PREFIX`,
		"web " + hash + " metrics:a":            `unknown permission "metrics:a"`,
		"web " + hash + " read:%zz":             "read:%zz: the prefix is not percent-encoded",
		"web " + hash + " read:#news/":          "line 1: a word contains a #",
		"web " + hash + " write:chat/#general/": "line 1: a word contains a #",
		"web " + hash + " read:a/# why":         "line 1: a word contains a #",
		"web " + hash + " #read:":               "line 1: write the name",
		"web " + hex.EncodeToString(empty[:]) + " read:": "line 1: the hash is that of an empty token",
		"a:b " + hash + " read:":                         "has a ':'",
		"a " + hash + " read:\nb " + hash + " write:":    "line 2: an earlier line is for the same token, certificate name or anonymous clients",
	} {
		if _, err := auth.OpenAccess(auth.AccessConfig{Tokens: writeTokens(t, text)}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
	if _, err := auth.OpenAccess(auth.AccessConfig{Tokens: filepath.Join(t.TempDir(), "none")}); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without a file: got %v", err)
	}
}

func TestCommentAfterEntryGrantsNothing(t *testing.T) {
	text, line, err := auth.NewToken("web", []string{"read:users/"})
	if err != nil {
		t.Fatal(err)
	}
	access := openAccess(t, writeTokens(t, "#a#b\n\t# c\n"+line+" #read: for#now\n"))
	if err := access.Authorize(withToken(text), kv.ReadKeys, "users/7"); err != nil {
		t.Errorf("the entry's own prefix: %v", err)
	}
	if err := access.Authorize(withToken(text), kv.ReadKeys, "k"); codeOf(err) != kv.PermissionDenied {
		t.Errorf("another key: got %v, want a denial", err)
	}
}

// The token may have been pasted into the file, or the path may be that of the secret file.
func TestTokensFileErrorsDoNotQuoteSecrets(t *testing.T) {
	const secret = "k7:Qm2,vX9pL4zR8wT5n"
	for _, text := range []string{secret, "web " + secret + " read:", secret + " read: write:", "web - " + secret, "web certificate read: " + secret} {
		if _, err := auth.OpenAccess(auth.AccessConfig{Tokens: writeTokens(t, text)}); err == nil || strings.Contains(err.Error(), secret) {
			t.Errorf("%q: got %v, want an error without the secret", text, err)
		}
	}
}

func TestCommentedOutTokenIsRevoked(t *testing.T) {
	revoked, line, err := auth.NewToken("web", nil)
	if err != nil {
		t.Fatal(err)
	}
	kept, otherLine, err := auth.NewToken("-a;b//c--d", nil)
	if err != nil {
		t.Fatal(err)
	}

	for _, marker := range []string{"#", ";", ";;", "//", "--", "; ", "// ", "-- ", "\t;", "\uFEFF//"} {
		access := openAccess(t, writeTokens(t, otherLine+"\n"+marker+line+"\n"))
		if err := access.Authorize(withToken(revoked), kv.ReadKeys, "k"); codeOf(err) != kv.Unauthenticated {
			t.Errorf("after %q: got %v, want an unknown token", marker, err)
		}
		if err := access.Authorize(withToken(kept), kv.ReadKeys, "k"); err != nil {
			t.Errorf("the other token, beside %q: %v", marker, err)
		}
	}
}

func TestErrorQuotesMisspeltPermission(t *testing.T) {
	for _, permission := range []string{"raed:Users/profiles/", "read-write:shop/orders/", "membership,metrics", "Write=shop/orders/"} {
		if _, _, err := auth.NewToken("web", []string{permission}); err == nil || !strings.Contains(err.Error(), permission) {
			t.Errorf("got %v, want an error with %q", err, permission)
		}
	}
}

func TestErrorDoesNotQuoteLabelledTokenAsPermission(t *testing.T) {
	token, line, err := auth.NewToken("web", nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, label := range []string{"token:", "DHT_TOKEN=", "writer=", "read_token="} {
		_, err := auth.OpenAccess(auth.AccessConfig{Tokens: writeTokens(t, line+" "+label+token+"\n")})
		if err == nil || strings.Contains(err.Error(), token) {
			t.Errorf("after %q: got %v, want an error without the token", label, err)
		}
	}
}
