package httpapi_test

import (
	"bytes"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestAuditLogNamesClientOfMembershipRequest(t *testing.T) {
	var log bytes.Buffer
	file := newTokenFile(t, map[string]string{"ops": "membership", "web": "read:"})
	simulatedWith(t, func() setup {
		return setup{Access: file.open(), Logger: slog.New(slog.NewTextHandler(&log, nil))}
	}, func(t *testing.T, f *fixture) {
		for _, c := range []struct {
			method, path, body, by string
			status                 int
			words                  string
		}{
			{"POST", "/dht/join", "peer1:a:1", file.header("ops"), 200, `request="POST /dht/join" body=peer1:a:1 client=ops from=pipe outcome=done`},
			{"POST", "/dht/forget", "peer7", file.header("web"), 403, `client=web from=pipe outcome="web lacks the permission`},
			{"GET", "/dht/leave", "", "X: y", 401, `request="GET /dht/leave" body="" client="" from=pipe outcome="send a token with`},
			{"POST", "/dht/forget?lose-data=perhaps", "peer7", file.header("ops"), 400, `request="POST /dht/forget?lose-data=perhaps"`},
		} {
			log.Reset()
			if a := f.do(t, c.method, c.path, c.body, c.by); a.status != c.status {
				t.Errorf("%s %s: status %d, want %d", c.method, c.path, a.status, c.status)
			}
			if text := log.String(); !strings.Contains(text, c.words) {
				t.Errorf("%s %s: the log has %q, want %q", c.method, c.path, text, c.words)
			}
		}

		// A noisy client does not keep another one with the same token out of the log.
		log.Reset()
		for _, from := range []string{"192.0.2.1:1", "192.0.2.1:2", "192.0.2.2:1", "[2001:db8::1]:1"} {
			r := httptest.NewRequest("POST", "/dht/leave", nil)
			name, value, _ := strings.Cut(file.header("web"), ": ")
			r.Header.Set(name, value)
			r.RemoteAddr = from
			f.server.ServeHTTP(httptest.NewRecorder(), r)
		}

		time.Sleep(time.Minute)
		synctest.Wait() // the log writes in the background, too
		if text := log.String(); strings.Count(text, "\n") != 4 || !strings.Contains(text, "from=192.0.2.2:1") || !strings.Contains(text, "lines=1\n") {
			t.Errorf("of 4 requests from 3 machines the log says %s", text)
		}

		// Anonymous clients must not fill the disk with lines.
		log.Reset()
		for range 100 {
			f.do(t, "POST", "/dht/leave?"+strings.Repeat("x", 1000), "")
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if text := log.String(); len(text) > 1000 || strings.Count(text, "\n") != 2 || !strings.Contains(text, "lines=99\n") {
			t.Errorf("of 100 requests the log says %d bytes: %.2000s", len(text), text)
		}
	})
}

func TestMembershipChangeIsAttributedToTokenNameAndAddress(t *testing.T) {
	file := newTokenFile(t, map[string]string{"ops": "membership"})
	f := startWith(t, setup{Access: file.open()})
	f.do(t, "POST", "/dht/leave", "", "Authorization: Bearer "+file.tokens["ops"]).expect(t, 200, "")
	if f.cluster.client != "ops (127.0.0.1)" {
		t.Errorf("got %q", f.cluster.client)
	}
}
