package httpapi_test

import (
	"crypto/sha256"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi"
)

func hashOf(token string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(token))) }

// withTokenFile runs a test in simulated time, with a file of tokens that starts with that text. rewrite
// returns when the node has read the new text.
func withTokenFile(t *testing.T, text string, test func(t *testing.T, f *fixture, rewrite func(text string) (fault error))) {
	t.Helper()
	file := newTokenFile(t, nil)
	file.write(text)
	var access *httpapi.Access
	config := func() httpapi.Config {
		access = file.open()
		return httpapi.Config{Access: access}
	}
	simulatedWith(t, config, func(t *testing.T, f *fixture) {
		test(t, f, func(text string) error {
			file.write(text)
			time.Sleep(2 * time.Second)
			return access.Fault()
		})
	})
}

func TestATokenFileThatIsCutOffWidensNoPermission(t *testing.T) {
	const web = "Authorization: Bearer web"
	for name, c := range map[string]struct{ line, header string }{
		"token":     {"web " + hashOf("web") + " read:users/ write:users/\r\n", web},
		"anonymous": {"all - read:users/ write:users/\n", "Accept: */*"},
	} {
		t.Run(name, func(t *testing.T) {
			whole := "ops " + hashOf("ops") + " metrics\n" + c.line
			withTokenFile(t, whole, func(t *testing.T, f *fixture, rewrite func(string) error) {
				for length := len(whole) - len(c.line); length < len(whole); length++ {
					rewrite(whole[:length])
					for _, method := range []string{"GET", "PUT"} {
						if a := f.ask(t, method, "/db/user", "", c.header); a.status != 401 && a.status != 403 {
							t.Errorf("%s with a file that ends in %q: got %d, want a refusal", method, whole[length-12:length], a.status)
						}
					}
					if err := rewrite(whole); err != nil {
						t.Fatal(err)
					}
				}
				fault := rewrite(whole[:strings.LastIndex(whole, "users/")])
				if fault == nil || !strings.Contains(fault.Error(), "line 2") || !strings.Contains(fault.Error(), "newline") {
					t.Errorf("got the fault %v, want the line and what to do", fault)
				}
				f.ask(t, "PUT", "/db/users/1", "", c.header).expect(t, 200, "")
			})
		})
	}
}

func TestALastLineWithoutANewline(t *testing.T) {
	const web, app = "Authorization: Bearer web", "Authorization: Bearer app"
	ops, last := "ops "+hashOf("ops")+" metrics\n", "web "+hashOf("web")+" read:a/ write:a/"
	withTokenFile(t, last, func(t *testing.T, f *fixture, rewrite func(string) error) {
		f.ask(t, "PUT", "/db/a/1", "", web).expect(t, 200, "")
		if err := rewrite(ops + last); err != nil {
			t.Errorf("the line is as it was at the start: %v", err)
		}
		f.ask(t, "PUT", "/db/a/1", "", web).expect(t, 200, "")
		if err := rewrite(ops + last + "b/"); err != nil {
			t.Errorf("the line narrows a permission: %v", err)
		}
		f.ask(t, "PUT", "/db/a/1", "", web).expectLine(t, 403, "write:a/b/")
		f.ask(t, "PUT", "/db/a/b/1", "", web).expect(t, 200, "")

		added := ops + "app " + hashOf("app") + " write:"
		if rewrite(added) == nil {
			t.Error("nothing says that the new line is not in use")
		}
		f.ask(t, "PUT", "/db/k", "", app).expectLine(t, 401)
		f.ask(t, "GET", "/dht/peers", "", app).expectLine(t, 401)
		f.ask(t, "GET", "/db/a/1", "", web).expectLine(t, 401)
		if err := rewrite(added + "\n"); err != nil {
			t.Error(err)
		}
		f.ask(t, "PUT", "/db/k", "", app).expect(t, 200, "")
	})
}

// A script makes such a line if the variable with the token is not set.
func TestAnEmptyTokenIsNeverValid(t *testing.T) {
	file := newTokenFile(t, nil)
	file.write("web " + hashOf("") + " read: write:\n")
	var log strings.Builder
	access, err := httpapi.OpenAccess(httpapi.AccessConfig{Tokens: file.path, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	if err != nil {
		t.Fatalf("earlier releases start with this file: %v", err)
	}
	if !strings.Contains(log.String(), "empty") || !strings.Contains(log.String(), "name=web") {
		t.Errorf("log: got %q, want a warning that names the line", log.String())
	}
	f := startWith(t, httpapi.Config{Access: access})
	// The first two are ":" and "user: " in base64.
	for _, header := range []string{"Basic Og==", "Basic dXNlcjog", "Basic", "Basic !", "Bearer", "Negotiate abc", ""} {
		f.ask(t, "GET", "/db/k", "", "Authorization: "+header).expectLine(t, 401)
	}
}

// Windows editors write a byte-order mark and CR LF. cat puts the mark of a second file in the middle.
func TestTokenFilesFromWindows(t *testing.T) {
	text := "\uFEFFweb " + hashOf("web") + " write:a/\r\n\r\n" + "\uFEFF# added\r\n" + "\uFEFFapp " + hashOf("app") + " write:b/\r\n"
	withTokenFile(t, text, func(t *testing.T, f *fixture, _ func(string) error) {
		f.ask(t, "PUT", "/db/a/1", "", "Authorization: Bearer web").expect(t, 200, "")
		f.ask(t, "PUT", "/db/b/1", "", "Authorization: Bearer app").expect(t, 200, "")
		if a := f.ask(t, "PUT", "/db/a/1", "", "Authorization: Bearer app"); a.status != 403 || !strings.HasPrefix(a.body, "app ") {
			t.Errorf("got %d %q, want 403 and the name without the mark", a.status, a.body)
		}
	})
}
