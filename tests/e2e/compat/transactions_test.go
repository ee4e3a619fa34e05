//go:build e2e

package compat_test

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

// The transactions and idempotency keys of the rolling upgrades in upgrade_test.go.

// txnLevel is the feature level that has introduced both.
const txnLevel = 5

// The lines of a transfer.
const (
	upgradeDebit  = `{"op":"add","key":"upgrade/from","by":-1}`
	upgradeCredit = `{"op":"add","key":"upgrade/to","by":1}`
)

// sendUpgradeTransfer moves 1 from the key upgrade/from to upgrade/to. Its keys descend, so that its fingerprint at
// level 5 differs from that of later levels, which sort the lines.
func sendUpgradeTransfer(n *harness.Node, idempotencyKey string) (harness.Response, error) {
	return sendUpgradeLines(n, idempotencyKey, upgradeCredit, upgradeDebit)
}

func sendUpgradeLines(n *harness.Node, idempotencyKey string, lines ...string) (harness.Response, error) {
	body := []byte(strings.Join(lines, "\n"))
	return n.Do("POST", "/db?atomic", body, "Content-Type", "application/x-ndjson", "Idempotency-Key", idempotencyKey)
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
func startTransfers(t *testing.T, w *clients.MixedWorkload, nodes []*harness.Node) (check func()) {
	sent := 0
	w.AddClient("transfer", func(n *harness.Node) error {
		_, err := sendUpgradeTransfer(n, fmt.Sprint("transfer ", sent/2))
		sent++
		return err
	})
	return func() { checkUpgradeTransfers(t, (sent+1)/2, nodes...) }
}

// hotKeyLevel is the feature level from which a contended key decides transactions.
const hotKeyLevel = 13

// startSales adds a client that sends several sales of one hot item to a node at once. It then sends the same sales to
// another random node. Call check when the workload has stopped.
func startSales(t *testing.T, w *clients.MixedWorkload, nodes []*harness.Node) (check func()) {
	const stock = "upgrade/stock"
	customers := clients.Accounts("upgrade/customer-", 4)
	var responses sync.Map // by idempotency key
	sent := 0

	w.AddClient("sale", func(n *harness.Node) error {
		round := sent / 2
		sent++
		return harness.Concurrently(customers, func(customer string) error {
			idempotencyKey := fmt.Sprint(customer, "-", round)
			resp, err := sendUpgradeLines(n, idempotencyKey,
				fmt.Sprintf(`{"op":"add","key":%q,"by":1}`, customer), fmt.Sprintf(`{"op":"add","key":%q,"by":-1}`, stock))
			if first, _ := responses.LoadOrStore(idempotencyKey, resp.Body); err == nil && first != resp.Body {
				return fmt.Errorf("the sale %s got %q, and then %q", idempotencyKey, first, resp.Body)
			}
			return err
		})
	})

	return func() {
		rounds := (sent + 1) / 2
		want := harness.Pairs{stock: strconv.Itoa(-rounds * len(customers))}
		for _, customer := range customers {
			want[customer] = strconv.Itoa(rounds)
		}
		harness.VerifyValues(t, want, nodes...)
	}
}

// receiptChecker sends transfers under new idempotency keys, and repeats all of them at every node.
type receiptChecker struct {
	*testing.T
	nodes []*harness.Node
	first map[string]string // the responses, by idempotency key
}

func (c *receiptChecker) sendAndRepeat(when string) {
	c.Helper()
	for _, n := range c.nodes {
		for _, format := range []string{`%d`, `"%d"`} {
			idempotencyKey := fmt.Sprintf(format, len(c.first))
			resp, err := sendUpgradeTransfer(n, idempotencyKey)
			must(c.T, err)
			c.first[idempotencyKey] = resp.Body
		}
	}
	for idempotencyKey, want := range c.first {
		for _, n := range c.nodes {
			resp, err := sendUpgradeTransfer(n, idempotencyKey)
			if err != nil || resp.Header.Get("DHT-Repeated") != "true" || resp.Body != want {
				c.Errorf("%s, the repeat of %s at %s: got %q, %v; want %q", when, idempotencyKey, n.Name, resp.Body, err, want)
			}
		}
	}
	checkUpgradeTransfers(c.T, len(c.first), c.nodes...)
}

// A receipt is the stored result of an idempotent request. Its key and fingerprint changed after the last release of
// feature level 5. Old and new nodes must find receipts from either release, including after a rollback and after the
// level rises.
func TestRetriedTransactionsApplyOnceThroughoutUpgrade(t *testing.T) {
	old := buildRelease(t, txnLevel)
	t.Parallel()
	nodes := harness.ClusterOf(t, 3, harness.Spec{Durable: true, Program: old, Args: []string{"--partitions", "16"}})
	c := &receiptChecker{T: t, nodes: nodes, first: make(map[string]string)}
	for i, step := range []upgradeStep{{0, ""}, {1, ""}, {1, old}, {1, ""}, {2, ""}} {
		c.sendAndRepeat(fmt.Sprint("before step ", i))
		n := c.nodes[step.node]
		must(t, n.Stop())
		n.SetProgram(step.program)
		n.Restart()
		harness.Await(t, time.Minute, n.Name+" has caught up", n.CheckReady)
	}
	c.sendAndRepeat("while the level rises")
	awaitLevel(t, txnLevel+1, nodes)
	c.sendAndRepeat("at the new level")

	reordered := func(idempotencyKey string) harness.Response {
		resp, _ := sendUpgradeLines(c.nodes[0], idempotencyKey, upgradeDebit, upgradeCredit) // the status tells
		return resp
	}
	if resp := reordered("0"); resp.Status != http.StatusUnprocessableEntity || !strings.Contains(resp.Body, "original order") {
		t.Errorf("a reordered repeat of the old level: got %d %q; want 422, and the advice to keep the order", resp.Status, resp.Body)
	}
	lastWithoutQuotes := strconv.Itoa(len(c.first) - 1)
	if resp := reordered(lastWithoutQuotes); resp.Header.Get("DHT-Repeated") != "true" {
		t.Errorf("a reordered repeat of the new level: got %d %q; want the first response", resp.Status, resp.Body)
	}
	checkUpgradeTransfers(t, len(c.first), c.nodes...)
}
