package tests

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// The transactions and idempotency keys of the rolling upgrades in compat_upgrade_test.go.

// sendUpgradeTransfer moves 1 from the key upgrade/from to upgrade/to.
func sendUpgradeTransfer(n *harness.Node, idempotencyKey string) (harness.Response, error) {
	const lines = `{"op":"add","key":"upgrade/from","by":-1}` + "\n" + `{"op":"add","key":"upgrade/to","by":1}`
	return n.Do("POST", "/db?atomic", []byte(lines), "Content-Type", "application/x-ndjson", "Idempotency-Key", idempotencyKey)
}

func checkUpgradeTransfers(t *testing.T, count int, nodes ...*harness.Node) {
	t.Helper()
	harness.VerifyValues(t, harness.Pairs{"upgrade/from": strconv.Itoa(-count), "upgrade/to": strconv.Itoa(count)}, nodes...)
}

// checkNoTransactions checks a cluster in which some nodes have a release without transactions. If a new node wrote a
// receipt here, the rollback that follows would meet it.
func checkNoTransactions(t *testing.T, nodes []*harness.Node, isOld []bool) {
	t.Helper()
	expectRefusal := func(what string, resp harness.Response, err error) {
		t.Helper()
		namesOld := func(n *harness.Node) bool {
			return isOld[slices.Index(nodes, n)] && strings.Contains(resp.Body, n.Name)
		}
		if resp.Status != http.StatusServiceUnavailable || !slices.ContainsFunc(nodes, namesOld) {
			t.Errorf("%s: got %d, %v; want 503 with the name of an old node", what, resp.Status, err)
		}
	}
	for i, n := range nodes {
		resp, err := sendUpgradeTransfer(n, "first")
		if isOld[i] {
			if resp.Status/100 != 4 {
				t.Errorf("a transaction at the old %s: got %d, %v; want a refusal", n.Name, resp.Status, err)
			}
			continue
		}
		expectRefusal("a transaction at "+n.Name, resp, err)
		resp, err = n.Do("PUT", "/db/upgrade/required", []byte("v"), "Idempotency-Key", "k", "DHT-Idempotency", "required")
		expectRefusal("a required idempotency key at "+n.Name, resp, err)
		value := strconv.Itoa(rand.Int())
		resp, err = n.Do("PUT", "/db/upgrade/ignored", []byte(value), "Idempotency-Key", "k")
		if got := resp.Header.Get("DHT-Idempotency"); err != nil || got != "ignored" {
			t.Errorf("an idempotency key at %s: got DHT-Idempotency %q, %v; want it ignored", n.Name, got, err)
		}
		_, err = n.Do("POST", "/db/upgrade/state?ID=holder", []byte(value))
		must(t, err)
		harness.VerifyValues(t, harness.Pairs{"upgrade/ignored": value, "upgrade/state": value}, nodes...)
	}
	for _, key := range []string{"upgrade/from", "upgrade/to", "upgrade/required"} {
		if value, found, err := nodes[0].Get(key); found || err != nil {
			t.Errorf("%s after refused writes: got %q, %v", key, value, err)
		}
	}
}

// checkFirstTransaction sends the transaction that was refused until the upgrade to each node. It takes effect once.
func checkFirstTransaction(t *testing.T, nodes []*harness.Node) {
	t.Helper()
	for _, n := range nodes {
		harness.Await(t, time.Minute, n.Name+" takes transactions", func() error {
			_, err := sendUpgradeTransfer(n, "first")
			return err
		})
	}
	checkUpgradeTransfers(t, 1, nodes...)
}

// startTransfers adds a client that sends each transfer twice. Call check when the workload has stopped.
func (w *mixedWorkload) startTransfers() (check func()) {
	count, rng := 0, harness.Rand(harness.Seed(w.t), 300)
	w.running.Go(func() {
		for ; w.stopped.Err() == nil; count++ {
			for range 2 {
				w.send(rng, "transfer", func(n *harness.Node) error {
					_, err := sendUpgradeTransfer(n, fmt.Sprint(count))
					return err
				})
			}
		}
	})
	return func() { checkUpgradeTransfers(w.t, count, w.nodes...) }
}
