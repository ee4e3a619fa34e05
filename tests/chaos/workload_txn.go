package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/partition/notify"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

const (
	// txnPrefix is the key prefix of the bank, list, group and idempotent counter workloads.
	txnPrefix = "txn-"
	listKeys  = 6

	bankClients, listClients, groupClients = 2, 2, 3

	// A transaction costs as much as several writes, so transactional clients are mostly idle and send their bursts
	// simultaneously. This produces many conflicts with little load.
	burstInterval = 300 * time.Millisecond
	burstSteps    = 3
	// maxAuditLead is how early a read of all bank accounts may start before a burst of transactions. It is roughly
	// that read's latency over a slow link.
	maxAuditLead = 32 * time.Millisecond

	// unlockTimeout is how long transactions' locks (intents) may remain once the cluster has settled and the clients
	// have stopped.
	unlockTimeout = 60 * time.Second
)

// inBursts returns a client that calls step burstSteps times at each multiple of burstInterval, until ctx is done.
func inBursts(step func(*rand.Rand)) func(context.Context, *clients.Client) {
	return func(ctx context.Context, c *clients.Client) {
		for notify.Sleep(ctx, time.Until(time.Now().Truncate(burstInterval).Add(burstInterval))) {
			for i := 0; i < burstSteps && ctx.Err() == nil; i++ {
				step(c.Rand)
			}
		}
	}
}

// transacting returns a client that runs step in bursts, sending each request through a random node.
func (w *workload) transacting(step func(*rand.Rand, lincheck.Executor)) func(context.Context, *clients.Client) {
	return inBursts(func(rng *rand.Rand) {
		step(rng, w.throughRandomMember(rng))
	})
}

func (w *workload) throughRandomMember(rng *rand.Rand) lincheck.Executor {
	return func(t *lincheck.Txn) {
		t.Status = lincheck.Failed
		w.withRandomMember(rng, func(_ context.Context, m *member) { w.transact(m, t) })
	}
}

// runAuditor reads all bank accounts just before each burst of transactions, to exercise optimistic (lock-free) reads.
// Reads during a burst mostly fall back to locking. A read that starts just before finds no pending writes, and
// sometimes a transfer lands between its read round and its validation round.
func (w *workload) runAuditor(ctx context.Context, c *clients.Client) {
	for {
		burst := time.Now().Add(maxAuditLead).Truncate(burstInterval).Add(burstInterval)
		lead := maxAuditLead >> c.Rand.IntN(6)
		if !notify.Sleep(ctx, time.Until(burst)-lead) {
			return
		}

		_, err := w.bank.Audit(w.throughRandomMember(c.Rand))
		w.bank.note(err)
	}
}

// transact sends a transaction through m, counts its outcome, and returns the error from harness.Client.Transact.
func (w *workload) transact(m *member, t *lincheck.Txn) error {
	stayedHealthy := m.trackHealth()
	outcome, err := m.sharedClient.Transact(w.clusterID, t)
	t.Node = m.Name
	w.record(m, stayedHealthy(), outcome, err)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.count.txns.Count(t)
	return err
}

// checkTransactions reads the keys of all transactional workloads a last time, and checks their histories.
func (r *run) checkTransactions(listed map[string]string) {
	w := r.workload
	through := func(m *member) lincheck.Executor {
		return func(t *lincheck.Txn) {
			if err := w.transact(m, t); err != nil {
				r.violation("a transaction through %s in the end: %v", m.Name, err)
			}
		}
	}

	groups := w.groups.Keys()
	members := r.cluster.members
	for _, m := range members {
		w.bank.checkFinal(through(m))
		w.counters.checkFinal(through(m))
		w.lists.Execute(lincheck.ReadAll(w.lists.Keys()...), through(m))
	}
	for n := range groups {
		w.groups.Read(n, through(members[n%len(members)]))
	}

	known := slices.Concat(slices.Concat(groups...), w.lists.Keys(), accounts, counterKeys)
	var phantom []string
	for key := range listed {
		if strings.HasPrefix(key, txnPrefix) && !slices.Contains(known, key) {
			phantom = append(phantom, key)
		}
	}
	r.keysViolation("listed but never written", phantom)

	r.checkTxnHistories()
	r.checkUnlockedReads()
	if !w.hasHotKeyDecided.Load() {
		r.violation("rejected: no hot key has decided a transaction")
	}
}

// checkUnlockedReads checks that at least one read-only transaction ran without locks. The final reads in
// checkTransactions count too.
func (r *run) checkUnlockedReads() {
	total := 0.0
	for _, m := range r.cluster.members {
		count, err := m.Metric("dht_transactions_unlocked_total")
		if err != nil {
			r.violation("the metrics of %s: %v", m.Name, err)
		}
		total += count
	}

	if total == 0 {
		r.violation("rejected: no transaction has read without locks")
	}
	r.log("%.0f transactions since their nodes last started have read without locks", total)
}

// checkTxnHistories checks the histories of the transactional workloads, which must have stopped.
func (r *run) checkTxnHistories() {
	w := r.workload
	r.recordResult(w.bank.check())
	r.recordResult(w.counters.check())
	r.checkTxnHistory("list-append", w.lists.History(), w.lists.Check())
	r.checkTxnHistory("groups of keys", w.groups.History(), w.groups.Check())
	r.Transactions, r.Repeats = w.totals().txns, w.counters.repeats
	r.log("transactions: %v", r.Transactions)
}

func (r *run) checkTxnHistory(name string, history []*lincheck.Txn, anomaly error) {
	if anomaly != nil {
		r.violation("%s: %v", name, anomaly)
	}
	if !slices.ContainsFunc(history, func(t *lincheck.Txn) bool { return t.Status == lincheck.Committed && !t.Plain && t.Writes() }) {
		r.violation("rejected: %s: no transaction has written anything", name)
	}
	r.log("%s: %d requests were checked", name, len(history))
}

// checkUnlocked checks that no transaction has left a key locked. The workload must have stopped.
func (r *run) checkUnlocked() {
	err := harness.PollEvery(retryInterval, unlockTimeout, func() error {
		return harness.Concurrently(r.cluster.members, func(m *member) error {
			locks, err := m.Metric("dht_transaction_locks")
			if locks > 0 {
				return fmt.Errorf("%s has %.0f", m.Name, locks)
			}
			return err
		})
	})
	if err != nil {
		r.violation("intents remain: %v", err)
	}
}

// dumpTransactions writes the histories of the lists and the groups as lines of JSON.
func (w *workload) dumpTransactions(to io.Writer) (err error) {
	out := json.NewEncoder(to)
	for _, t := range slices.Concat(w.lists.History(), w.groups.History()) {
		err = errors.Join(err, out.Encode(t))
	}
	return err
}

// findings collects the first five violations of a workload. It is not safe for concurrent use.
type findings []string

func (f *findings) addf(format string, args ...any) {
	if len(*f) < 5 {
		*f = append(*f, logTime()+": "+fmt.Sprintf(format, args...))
	}
}
