//go:build e2e

package sdk_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// newTokenFile writes a token to a file. It returns the file, and an environment in which the file overrides DHT_TOKEN.
func newTokenFile(t *testing.T, token string) (path string, env []string) {
	path = filepath.Join(t.TempDir(), "token")
	must(t, os.WriteFile(path, []byte("\uFEFF"+token+"\r\n"), 0o600))
	return path, []string{"DHT_TOKEN=overridden", "DHT_TOKEN_FILE=" + path}
}

// The old token is revoked as soon as the file has the new one, so most clients learn of the rotation from a 401.
func TestRotatingTokenFailsNoCallAndEndsNoWatchOrLock(t *testing.T) {
	t.Parallel()
	const lockTTL = 4 * time.Second
	tokens := harness.NewTokenFile(t)
	tokens.Add(t, "app", "read:", "write:")
	oldToken := tokens.ByName["app"]
	tokens.Add(t, "app", "read:", "write:")
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{"--partitions", "4", "--tokens", tokens.Path}})
	dst := target{Nodes: []string{n.Address()}}

	path, env := newTokenFile(t, oldToken)
	var checks []func()
	var writers sync.WaitGroup
	var isDone atomic.Bool
	defer writers.Wait()
	defer isDone.Store(true)

	for language := range strings.FieldsSeq(allLanguages) {
		d := driverOf(t, language, env)
		key := func(name string) string { return language + "/" + name }
		must(t, n.Put(key("taken"), "by another client"))
		lock := d.start(t, dst, "lock", args{"key": key("lock"), "ttl": lockTTL.Seconds()})
		granted(t, lock)
		waiter := d.start(t, dst, "lock", args{"key": key("taken"), "ttl": 60})
		watch := d.start(t, dst, "follow", args{"prefix": key("watched")})
		watch.await(t, "{}")

		adds := 0
		writers.Go(func() {
			for ; !isDone.Load() && !t.Failed(); time.Sleep(50 * time.Millisecond) {
				adds += 2
				d.expect(t, dst, "add", args{"key": key("sum"), "by": 1}, strconv.Itoa(adds-1))
				d.expect(t, dst, "batch", args{"operations": []args{{"op": "add", "key": key("sum"), "by": 1}}}, fmt.Sprintf("[%d]", adds))
			}
		})

		checks = append(checks, func() {
			d.expect(t, dst, "held", args{"id": lock.id}, "true")
			must(t, n.Put(key("watched"), "v"))
			watch.await(t, fmt.Sprintf(`{%q:"v"}`, key("watched")))
			must(t, n.Delete(key("taken")))
			granted(t, waiter)
			d.expect(t, target{Nodes: dst.Nodes, Token: oldToken}, "get", args{"key": "k"}, "TableError")
		})
	}

	must(t, os.WriteFile(path, []byte(tokens.ByName["app"]), 0o600))
	text, err := os.ReadFile(tokens.Path)
	must(t, err)
	lines := strings.SplitAfter(string(text), "\n") // admin's, the old token's, and the new token's
	must(t, os.WriteFile(tokens.Path, []byte(lines[0]+lines[2]), 0o600))
	harness.Await(t, time.Minute, "the node rejects the old token", func() error {
		if r := harness.Shell(t, `DHT_TOKEN=$1 "$0" count --addr "$2"`, oldToken, n.Address()); r.Exit == 0 {
			return fmt.Errorf("it has counted %s keys", r.Stdout)
		}
		return nil
	})

	time.Sleep(lockTTL) // only renewals with the new token keep a lock this long
	for _, check := range checks {
		check()
	}
}

// A receipt belongs to a token's name, so a write that may have taken effect must not be repeated with another token.
func TestSDKChangesTokenOnlyIfNoAttemptTookEffect(t *testing.T) {
	t.Parallel()
	add := args{"key": "k", "by": 1}
	batch := args{"operations": []args{{"op": "put", "key": "a"}, {"op": "put", "key": "b"}}}
	const written, rejected = `{"status":200,"etag":"5"}` + "\n", `{"status":401}` + "\n"

	inEachLanguage(t, "python3 node node_http", nil, func(t *testing.T, d *driver) {
		for _, c := range []struct {
			call         string
			args         args
			script       []string
			want, tokens string
		}{
			{"add", add, []string{"401", "200 42"}, "42", "old new"},
			{"add", add, []string{"504", "401", "200 42"}, "Unknown", "old old"},
			{"add", add, []string{"HANG", "401", "200 42"}, "Unknown", "old old"}, // the first attempt is still in flight
			{"batch", batch, []string{"200 " + written + rejected, "200 " + written}, "[5,5]", "old new"},
		} {
			path, env := newTokenFile(t, "old")
			nodes := newFakeClusterAt(t, 14, c.script...)
			tokens := make(chan string, len(c.script))
			node := harness.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodPost {
					tokens <- strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
					_ = os.WriteFile(path, []byte("new"), 0o600) // a failure shows in the tokens
				}
				nodes.serve("a", w, r)
			}))

			// A second attempt starts after a quarter of the timeout, when the client is due to read the file again.
			driverOf(t, d.language, env).expect(t, target{Nodes: []string{node.URL}, Timeout: 22}, c.call, c.args, c.want)
			var got []string
			for len(tokens) > 0 {
				got = append(got, <-tokens)
			}
			if strings.Join(got, " ") != c.tokens {
				t.Errorf("%+v: got the tokens %q", c, got)
			}
		}
	})
}

func TestSDKErrorsAboutTokenFileNameTheCauseAndNoSecret(t *testing.T) {
	t.Parallel()
	const secret = "s3cret"
	large, _ := newTokenFile(t, strings.Repeat("t", 128<<10))
	_, overriding := newTokenFile(t, secret)
	pem := "-----BEGIN PRIVATE KEY-----\n" + secret

	inEachLanguage(t, "python3 node_http", nil, func(t *testing.T, d *driver) {
		node := newFakeCluster(t, "401").nodes[0]
		for _, c := range []struct {
			env  []string
			want string
		}{
			{[]string{"DHT_TOKEN_FILE=" + secret}, "DHT_TOKEN_FILE names a file that cannot be read"},
			{[]string{"DHT_TOKEN_FILE=" + large}, "more than 128 KiB"},
			{overriding, "the token is from DHT_TOKEN_FILE, which overrides DHT_TOKEN"},
			{[]string{"DHT_CERT=" + large, "DHT_KEY=" + pem}, "DHT_KEY"},
		} {
			dst := target{Nodes: []string{node}}
			if c.want == "DHT_KEY" {
				dst.Nodes[0] = "https://" + node
			}
			if _, end := driverOf(t, d.language, c.env).do(t, dst, "get", args{"key": "k"}); !strings.Contains(end, c.want) || strings.Contains(end, secret) {
				t.Errorf("with %q: got %q, want %q and no secret", c.env, end, c.want)
			}
		}
	})
}
