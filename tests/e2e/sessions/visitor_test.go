//go:build e2e

package sessions_test

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// visitor is a browser with one cookie.
type visitor struct {
	site   site
	name   string
	cookie string // as name=value
	visits int    // that the session has counted
}

// logIn returns a new user of the site.
func (s site) logIn(t *testing.T) *visitor {
	t.Helper()
	v := &visitor{site: s, name: rand.Text()}
	must(t, v.expect(s.servers[0], "/enter?user="+v.name, "welcome"))
	return v
}

// post requests a page. It reuses no connection, because a web server may close an idle one at that moment.
func (v *visitor) post(server *harness.Client, path string) (harness.Response, error) {
	resp, err := server.Do("POST", path, nil, "Cookie", v.cookie, "Connection", "close")
	if cookie := resp.Header.Get("Set-Cookie"); cookie != "" {
		v.cookie, _, _ = strings.Cut(cookie, ";")
	}
	return resp, err
}

func (v *visitor) expect(server *harness.Client, path, want string) error {
	if resp, err := v.post(server, path); err != nil || resp.Body != want {
		return fmt.Errorf("%s at %s, %s: got %q, %v, want %q", v.site.name, server.Address(), path, resp.Body, err, want)
	}
	return nil
}

// browse renews the session and changes it, at each of the site's servers.
func (v *visitor) browse() error {
	for _, server := range v.site.servers {
		if err := v.expect(server, "/user", v.name); err != nil {
			return err
		}

		v.visits++
		if err := v.expect(server, "/visit", fmt.Sprint(v.visits)); err != nil {
			return err
		}
	}
	return nil
}

// sessionID returns the ID in the cookie. Express signs it, as s:ID.SIGNATURE.
func (v *visitor) sessionID() string {
	_, value, _ := strings.Cut(v.cookie, "=")
	id, _, _ := strings.Cut(strings.TrimPrefix(value, "s%3A"), ".")
	return id
}
