package tests

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// TestSDKLockTracksOwnership loses responses, and locks.
func TestSDKLockTracksOwnership(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		for _, c := range []struct {
			name, script string
			ttl          float64
			held         bool
			requests     string // the first requests
			end          string
		}{
			{"the response to its write is lost", "BREAK|200 WRITTEN|200", 0.9, true, "a POST, b GET, b PATCH, b PATCH", ""},
			{"it cannot be deleted", "200|BREAK", 30, true, "a POST", ""},
			{"it is for half a year", "BREAK|200 WRITTEN|200", 15e6, true, "a POST, b GET, b PATCH, b delete", ""},
			{"another client has it", "200|412", 0.9, false, "a POST, a PATCH", "LockLost"},
			{"no node renews it", "200|HANG", 0.9, false, "a POST, a PATCH, b PATCH", "LockLost"},
		} {
			t.Run(c.name, func(t *testing.T) {
				nodes := newFakeCluster(t, strings.Split(c.script, "|")...)
				dst := target{Nodes: nodes.nodes, Timeout: 1}
				lock := d.start(t, dst, "lock", args{"key": "k", "ttl": c.ttl})
				if token, end := lock.next(t); token != "7" {
					t.Fatalf("got the token %s %s, want 7", token, end)
				}
				taken := time.Now()
				held, age := "true", 0.0
				for held == "true" && age <= c.ttl && c.ttl < 1 {
					age = time.Since(taken).Seconds()
					held, _ = d.do(t, dst, "held", args{"id": lock.id})
				}
				if held != strconv.FormatBool(c.held) {
					t.Errorf("after %.1f s the lock is held: %s, want %v", age, held, c.held)
				}
				d.expect(t, dst, "unlock", args{"id": lock.id}, "")
				if _, end := lock.next(t); !strings.HasPrefix(end, c.end) || c.end == "" && end != "" {
					t.Errorf("the block ended with %q, want %q", end, c.end)
				}
				if got := nodes.methods(); !strings.HasPrefix(got, c.requests) {
					t.Errorf("got the requests %s, want %s", got, c.requests)
				}
			})
		}
	})
}

// TestSDKLockRequiresFencingToken has a proxy strip the ETag, which is the lock's fencing token.
func TestSDKLockRequiresFencingToken(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "298 WRITTEN")
		d.expect(t, target{Nodes: nodes.nodes}, "lock", args{"key": "k", "ttl": 5}, "Unknown")
	})
}

// TestSDKLockIsRenewedAfterLongWait grants the lock only when its TTL, counted from the request, has passed.
func TestSDKLockIsRenewedAfterLongWait(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "LATE200", "200")
		dst := target{Nodes: nodes.nodes}
		lock := d.start(t, dst, "lock", args{"key": "k", "ttl": 1})
		if token, end := lock.next(t); token != "7" {
			t.Fatalf("got the token %s %s, want 7", token, end)
		}
		if got, want := nodes.methods(), "a POST, a PATCH"; !strings.HasPrefix(got, want) {
			t.Errorf("got the requests %s, want %s", got, want)
		}
		d.expect(t, dst, "unlock", args{"id": lock.id}, "")
	})
}

// TestSDKLockIsReusableInPython delays a renewal until after its with block. It must not count for the next block.
func TestSDKLockIsReusableInPython(t *testing.T) {
	t.Parallel()
	harness.Need(t, "python3")
	cmd := exec.Command("python3", "-B", "testdata/clients/lockagain.py")
	cmd.Env = append(os.Environ(), "PYTHONPATH=../httpapi/files")
	if out, err := cmd.CombinedOutput(); err != nil || string(out) != "False 2\n" {
		t.Errorf("held between the blocks, and token of the second one: got %s %v, want False 2", out, err)
	}
}
