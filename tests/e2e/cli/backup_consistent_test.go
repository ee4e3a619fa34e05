//go:build e2e

package cli_test

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// transferForever moves money between accounts, through some nodes, until the test ends. The accounts add up to 0.
func transferForever(t *testing.T, nodes ...*harness.Node) {
	ctx, cancel := context.WithCancel(t.Context())
	var done atomic.Int64
	var workers sync.WaitGroup
	t.Cleanup(func() { cancel(); workers.Wait() })
	for worker, n := range nodes {
		r := harness.Rand(1, uint64(worker))
		workers.Go(func() {
			for ctx.Err() == nil {
				accounts, by := r.Perm(30), 1+r.IntN(1000)
				body := fmt.Sprintf(`{"op":"add","key":"bank/%d","by":%d}`+"\n"+`{"op":"add","key":"bank/%d","by":%d}`, accounts[0], -by, accounts[1], by)
				if resp, err := n.DoContext(ctx, "POST", "/db?atomic", []byte(body), "Content-Type", "application/x-ndjson"); err == nil && resp.Status == 200 {
					done.Add(1)
				}
			}
		})
	}
	harness.Await(t, time.Minute, "transfers run", func() error {
		if done.Load() < 50 {
			return fmt.Errorf("%d are done", done.Load())
		}
		return nil
	})
}

// restoredBalance restores a backup into a new node, and returns the sum of its accounts.
func restoredBalance(t *testing.T, file string) (sum int) {
	t.Helper()
	n := harness.Start(t, "restored", "--partitions", "4")
	defer n.Kill()
	if got := harness.Exec(t, "", "restore", file, "--addr", n.Address()); got.Exit != 0 {
		t.Fatalf("restore: %+v", got)
	}
	resp, err := n.Do("GET", "/db?prefix=bank/&values", nil)
	if err != nil || resp.Status != 200 || len(resp.Body) == 0 {
		t.Fatalf("list: %+v, %v", resp, err)
	}
	for line := range strings.Lines(resp.Body) {
		var account struct {
			Value int `json:"value,string"`
		}
		harness.Must(t, json.Unmarshal([]byte(line), &account))
		sum += account.Value
	}
	return sum
}

func TestConsistentBackupOfBankHasTheRightSum(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "64")
	transferForever(t, nodes[0], nodes[1], nodes[0], nodes[1])

	file := filepath.Join(t.TempDir(), "bank")
	backUp := func(args ...string) (sum int, stderr string) {
		t.Helper()
		got := harness.Exec(t, "", append([]string{"backup", file, "--addr", nodes[0].Address()}, args...)...)
		if got.Exit != 0 {
			t.Fatalf("backup %q: %+v", args, got)
		}
		if check := harness.Exec(t, "", "restore", "--check", file); strings.Contains(check.Stdout, "consistent") != (len(args) > 0) {
			t.Errorf("backup %q: --check says %+v", args, check)
		}
		return restoredBalance(t, file), got.Stderr
	}

	for _, args := range [][]string{{"--consistent"}, {"--consistent", "--prefix", "bank/"}} {
		if sum, stderr := backUp(args...); sum != 0 || strings.Contains(stderr, "--consistent") {
			t.Errorf("backup %q: the sum is %d, and it says %q", args, sum, stderr)
		}
	}

	harness.Await(t, time.Minute, "a plain backup has half a transfer", func() error {
		sum, stderr := backUp()
		if sum == 0 {
			return errors.New("its sum is right")
		}
		if !strings.Contains(stderr, "--consistent") {
			t.Errorf("the sum is %d, and it says only %q", sum, stderr)
		}
		return nil
	})
}

func TestConsistentBackupBeginsAnewWhenNodeFails(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "64")
	transferForever(t, nodes[0], nodes[1])
	// The node dies between the opening of the views and the first read.
	front := killAfterViewsOpen(t, nodes[0], nodes[2])
	file := filepath.Join(t.TempDir(), "bank")
	got := harness.ExecWithTimeout(t, 2*time.Minute, "", "backup", file, "--consistent", "--addr", front)
	if got.Exit != 0 || !strings.Contains(got.Stderr, "beginning anew") || !strings.Contains(got.Stderr, nodes[2].Name) {
		t.Fatalf("got %+v", got)
	}
	if sum := restoredBalance(t, file); sum != 0 {
		t.Errorf("the sum is %d", sum)
	}
}

// killAfterViewsOpen returns the address of a proxy for a node. It kills victim when views are opened for the first time.
func killAfterViewsOpen(t *testing.T, behind, victim *harness.Node) string {
	kill := sync.OnceFunc(victim.Kill)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: behind.Address()})
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	proxy.ModifyResponse = func(resp *http.Response) error {
		if resp.Request.Method == http.MethodPost && resp.StatusCode == http.StatusOK {
			kill()
		}
		return nil
	}
	server := httptest.NewServer(proxy)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func TestBackupRouteRefusesBadRequests(t *testing.T) {
	t.Parallel()
	tokens := filepath.Join(t.TempDir(), "tokens")
	text := fmt.Sprintf("all %x read:\nusers %x read:users/ write:\n", sha256.Sum256([]byte("all")), sha256.Sum256([]byte("users")))
	harness.Must(t, os.WriteFile(tokens, []byte(text), 0o600))
	n := harness.Start(t, "peer1", "--partitions", "4", "--tokens", tokens)

	do := func(token, method, path string, want int) []byte {
		t.Helper()
		resp, err := n.Do(method, path, nil, "Authorization", "Bearer "+token)
		if resp.Status != want {
			t.Fatalf("%s %s by %s: got %d %q, %v, want %d", method, path, token, resp.Status, resp.Body, err, want)
		}
		return []byte(resp.Body)
	}

	do("users", "POST", "/dht/backup", 403)
	do("users", "POST", "/dht/backup?prefix=users/", 400)

	var opened struct {
		ID    string
		Views []string
	}
	harness.Must(t, json.Unmarshal(do("all", "POST", "/dht/backup", 200), &opened))
	snapshot := "/db?snapshot&partition=3&view=" + opened.Views[3]

	do("users", "DELETE", "/dht/backup?id="+opened.ID, 403)
	do("users", "GET", snapshot, 403)
	do("all", "GET", snapshot, 200)
	do("all", "GET", "/dht/backup", 405)
	do("all", "PATCH", "/dht/backup", 400)
	do("all", "PATCH", "/dht/backup?id="+opened.ID, 200)
	for _, path := range []string{"/db?view=" + opened.Views[3], "/db?snapshot&partition=3&view=", "/db?snapshot&partition=3&view=" + opened.ID, snapshot + "&limit=1"} {
		do("all", "GET", path, 400)
	}

	do("all", "DELETE", "/dht/backup?id="+opened.ID, 200)
	do("all", "DELETE", "/dht/backup?id="+opened.ID, 200)
	do("all", "GET", snapshot, 410)
}
