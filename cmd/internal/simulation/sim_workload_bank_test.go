package simulation

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"pipelinedht/partition/txn"
	"pipelinedht/tests/harness"
)

// bank adds transactions and idempotency keys to a workload.
//
// Tellers move money between accounts, and an auditor checks that the sum stays 0. Each request also increments its
// teller's counter, and is retried on random nodes until it succeeds, so the counter must equal the number of requests.
// The last teller only increments its counter, without a transaction. clients.Bank cannot check this, because it never
// retries a transfer.
type bank struct {
	w        *workload
	accounts []string
	counts   [3]int  // requests per teller
	gaveUp   [3]bool // the teller has stopped, and its last request may or may not have taken effect

	mu              sync.Mutex
	audits, repeats int
	failed          []error // attempts that got no response, 503 or 504 from a member
}

const (
	// bankInterval is the longest pause between two requests of a client.
	bankInterval = time.Second
	// bankRetryLimit is how long a request is retried. It leaves a margin in the retry window for slow requests and
	// clock drift.
	bankRetryLimit = txn.RetryWindow - time.Minute
)

func startBank(w *workload, seed uint64) *bank {
	b := &bank{w: w, accounts: numbered("bank/account", 4)}
	for i := range len(b.counts) + 1 {
		w.spawn(func() {
			for r := rand.New(rand.NewPCG(seed, 800+uint64(i))); w.next(r, bankInterval) && !w.c.t.Failed(); {
				if i == len(b.counts) {
					b.audit(r)
				} else if !b.gaveUp[i] {
					b.transfer(r, i)
				}
			}
		})
	}
	return b
}

// counter returns the key of a teller's counter. The first teller's key sorts before the accounts, so it is the lowest
// key, which the receipt is stored with. The second teller's key sorts after them, so it is usually written as an intent
// (a provisional write).
func (b *bank) counter(teller int) string { return "bank/" + []string{"a", "y", "z"}[teller] }

// transfer sends a teller's next request. Sometimes it sends a duplicate after the request has succeeded.
func (b *bank) transfer(r *rand.Rand, teller int) {
	b.counts[teller]++
	headers := []string{"Idempotency-Key", fmt.Sprint(teller, "-", b.counts[teller]), "DHT-Idempotency", "required"}
	path, lines := "/db/"+b.counter(teller)+"?add=1", []string(nil)
	if teller < len(b.counts)-1 {
		path, headers = "/db?atomic", append(headers, "Content-Type", "application/x-ndjson")
		lines = append([]string{addLine(b.counter(teller), 1)}, b.transferLines(r)...)
	}
	start := time.Now()
	for sends := 1 + r.IntN(5)/4; sends > 0 && b.w.c.ctx.Err() == nil; time.Sleep(workInterval) {
		if b.gaveUp[teller] = time.Since(start) > bankRetryLimit; b.gaveUp[teller] {
			note(b.w.c.t, "teller %d has had no response for %v", teller, time.Since(start))
			return
		}
		resp, ok := b.send(r, path, lines, headers...)
		if !ok {
			continue
		}
		if sends--; b.numbers(resp.Body)[0] != b.counts[teller] {
			b.w.c.t.Errorf("request %d of teller %d: got %q, %v", b.counts[teller], teller, resp.Body, resp.Header)
		}
	}
}

// shuffleMoney starts a few back-to-back transfers that do not touch the tellers' counters.
func (b *bank) shuffleMoney(r *rand.Rand) {
	const clients, transfers = 2, 3
	for range clients {
		r := fork(r)
		b.w.spawn(func() {
			for range transfers {
				b.send(r, "/db?atomic", b.transferLines(r), "Content-Type", "application/x-ndjson")
			}
		})
	}
}

func (b *bank) transferLines(r *rand.Rand) []string {
	pick, amount := r.Perm(len(b.accounts)), 1+r.IntN(100)
	return []string{addLine(b.accounts[pick[0]], -amount), addLine(b.accounts[pick[1]], amount)}
}

// audit reads all accounts in one transaction.
func (b *bank) audit(r *rand.Rand) {
	if resp, ok := b.send(r, "/db?atomic", b.auditLines(), "Content-Type", "application/x-ndjson"); ok {
		b.checkSum("an audit", b.numbers(resp.Body))
		b.audits++
	}
}

func (b *bank) auditLines() (lines []string) {
	for _, key := range b.accounts {
		lines = append(lines, getLine(key))
	}
	return lines
}

// checkUnlockedAudits checks that at least one audit ran without locks. Restarts reset the metric, so it runs more
// audits if necessary.
func (b *bank) checkUnlockedAudits(members []string) {
	c := b.w.c
	c.eventually(time.Minute, "audited without locks", func() error {
		total := 0.0
		for _, name := range members {
			count, err := c.client(name).Metric("dht_transactions_unlocked_total")
			if err != nil {
				return err
			}
			total += count
		}

		if total == 0 {
			_, err := c.atomic(members[0], b.auditLines())
			return errors.Join(errors.New("all audits have locked"), err)
		}
		note(c.t, "%.0f audits since their nodes last started have taken no locks", total)
		return nil
	})
}

func (b *bank) checkSum(source string, balances []int) {
	sum := 0
	for _, n := range balances {
		sum += n
	}
	if sum != 0 || len(balances) != len(b.accounts) {
		b.w.c.t.Errorf("at %v the balances in %s are %v, want a sum of 0", b.w.history.Now(), source, balances)
	}
}

// send sends a request to a random node. Nodes outside the workload's cluster reject it.
func (b *bank) send(r *rand.Rand, path string, lines []string, headers ...string) (_ harness.Response, ok bool) {
	n, _ := b.w.pick(r)
	if n == nil {
		return harness.Response{}, false
	}
	v := b.w.record(n)
	resp, err := b.w.c.client(n.Name()).Do("POST", path, []byte(strings.Join(lines, "\n")), append(headers, "DHT-Cluster", b.w.main.String())...)
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case resp.Header.Get("DHT-Repeated") != "":
		b.repeats++
	case err == nil, v.wasNoMember():
	case resp.Status == 0, resp.Status == http.StatusServiceUnavailable, resp.Status == http.StatusGatewayTimeout:
		b.failed = append(b.failed, fmt.Errorf("at %v through %s: %w", b.w.history.Now(), n.Name(), err))
	default:
		b.w.c.t.Errorf("through %s: %v", n.Name(), err)
	}
	return resp, err == nil
}

// numbers parses the values in a response, which is either a single number or NDJSON results. A missing value is 0.
func (b *bank) numbers(body string) (all []int) {
	for line := range strings.Lines(body) {
		n, err := strconv.Atoi(line)
		if err != nil {
			var result struct {
				Value int `json:",string"`
			}
			if err := json.Unmarshal([]byte(line), &result); err != nil {
				b.w.c.t.Errorf("the result %q: %v", line, err)
			}
			n = result.Value
		}
		all = append(all, n)
	}
	return all
}

// check checks the final state. The workload must have ended.
func (b *bank) check(members []string) {
	c := b.w.c
	c.t.Helper()
	note(c.t, "the bank has had %v requests, %d repeats and %d audits; %d sends failed", b.counts, b.repeats, b.audits, len(b.failed))
	c.awaitNoIntents(members...)
	b.checkUnlockedAudits(members)
	read := func(key string) int {
		n, _ := strconv.Atoi(c.send(members[0], "GET", "/db/"+key, "").Body) // 0 if it was never used
		return n
	}
	var balances []int
	for _, key := range b.accounts {
		balances = append(balances, read(key))
	}
	b.checkSum("the last reads", balances)
	for teller, count := range b.counts {
		if got := read(b.counter(teller)); got != count && (!b.gaveUp[teller] || got != count-1) {
			c.t.Errorf("the counter of teller %d is %d after %d requests", teller, got, count)
		}
	}
}
