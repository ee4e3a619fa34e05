//go:build e2e

package cli_test

import (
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
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

// transferForever opens a bank, and moves money through some nodes until the test ends.
func transferForever(t *testing.T, nodes ...*harness.Node) *clients.Bank {
	ring, err := nodes[0].Ring()
	harness.Must(t, err)
	bank := clients.NewBank(clients.Accounts("bank/", 30))
	_, err = nodes[0].Transact(ring.Cluster, bank.Opening())
	harness.Must(t, err)

	var workers sync.WaitGroup
	t.Cleanup(workers.Wait)
	for worker, n := range nodes {
		r := harness.Rand(1, uint64(worker))
		workers.Go(func() {
			for t.Context().Err() == nil {
				bank.Transfer(r, func(txn *lincheck.Txn) { n.Transact(ring.Cluster, txn) }) // its Status tells of a failure
			}
		})
	}

	harness.Await(t, time.Minute, "transfers run", func() error {
		done, _ := bank.Committed()
		if done < 50 {
			return fmt.Errorf("%d are done", done)
		}
		return nil
	})
	return bank
}

// checkRestored restores a backup into a new node, and checks the accounts in it.
func checkRestored(t *testing.T, bank *clients.Bank, file string) error {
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

	var balances []string
	for line := range strings.Lines(resp.Body) {
		var account struct{ Value string }
		harness.Must(t, json.Unmarshal([]byte(line), &account))
		balances = append(balances, account.Value)
	}
	return bank.CheckSnapshot("the backup", balances)
}

func TestConsistentBackupOfBankHasTheRightSum(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "64")
	bank := transferForever(t, nodes[0], nodes[1], nodes[0], nodes[1])

	file := filepath.Join(t.TempDir(), "bank")
	backUp := func(args ...string) (stderr string, violation error) {
		t.Helper()
		got := harness.Exec(t, "", append([]string{"backup", file, "--addr", nodes[0].Address()}, args...)...)
		if got.Exit != 0 {
			t.Fatalf("backup %q: %+v", args, got)
		}
		if check := harness.Exec(t, "", "restore", "--check", file); strings.Contains(check.Stdout, "consistent") == slices.Contains(args, "--consistent=false") {
			t.Errorf("backup %q: --check says %+v", args, check)
		}
		return got.Stderr, checkRestored(t, bank, file)
	}

	for _, args := range [][]string{{"--prefix", "bank/"}, {}, {"--consistent"}} {
		if stderr, violation := backUp(args...); violation != nil || strings.Contains(stderr, "partial transactions") {
			t.Errorf("backup %q: %v, and it says %q", args, violation, stderr)
		}
	}

	harness.Await(t, time.Minute, "a backup with --consistent=false has half a transfer", func() error {
		stderr, violation := backUp("--consistent=false")
		if violation == nil {
			return errors.New("its sum is right")
		}
		if !strings.Contains(stderr, "partial transactions") {
			t.Errorf("%v, and it says only %q", violation, stderr)
		}
		return nil
	})
}

func TestConsistentBackupRestartsWhenNodeFails(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "64")
	bank := transferForever(t, nodes[0], nodes[1])
	// The node dies between the opening of the views and the first read.
	front := killAfterViewsOpen(t, nodes[0], nodes[2])
	file := filepath.Join(t.TempDir(), "bank")
	got := harness.ExecWithTimeout(t, 2*time.Minute, "", "backup", file, "--addr", front)
	if got.Exit != 0 || !strings.Contains(got.Stderr, "restarting the backup") || !strings.Contains(got.Stderr, nodes[2].Name) {
		t.Fatalf("got %+v", got)
	}
	if violation := checkRestored(t, bank, file); violation != nil {
		t.Error(violation)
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

func TestBackupRouteRejectsBadRequests(t *testing.T) {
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
	do("users", "POST", "/dht/backup?prefix=u", 403)
	do("users", "POST", "/dht/backup?prefix=users/&incremental=true", 403)
	do("all", "POST", "/dht/backup?incremental=maybe", 400)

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
