package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"

	"pipelinedht/partition/lincheck"
)

const (
	accountPrefix  = txnPrefix + "account-"
	openingBalance = 100
	// maxTransfer is high enough that some transfers are refused for lack of money.
	maxTransfer = 60
)

var accounts = func() (keys []string) {
	for i := range 8 {
		keys = append(keys, accountPrefix+strconv.Itoa(i))
	}
	return keys
}()

// bank moves money between accounts. Every snapshot of them must have the same total, and no overdraft. It is safe for
// concurrent use.
type bank struct {
	mu sync.Mutex
	// low and high bound what the transfers have added to each account. They differ by those of unknown outcome.
	low, high                 map[string]int64
	transfers, reads, backups int
	failedBackups             int
	violations                findings
}

func newBank() *bank { return &bank{low: make(map[string]int64), high: make(map[string]int64)} }

// openAccounts returns the transaction that must precede all others.
func openAccounts() *lincheck.Txn {
	t := new(lincheck.Txn)
	for _, key := range accounts {
		t.Ops = append(t.Ops, lincheck.Op{Kind: lincheck.Add, Key: key, By: openingBalance})
	}
	return t
}

// step reads all accounts, or moves money from one account to one or two others.
func (b *bank) step(rng *rand.Rand, execute lincheck.Executor) {
	if rng.IntN(4) == 0 {
		b.read(execute)
		return
	}
	order := rng.Perm(len(accounts))
	t := &lincheck.Txn{Ops: []lincheck.Op{{Kind: lincheck.Add, Key: accounts[order[0]]}}}
	for _, to := range order[1 : 2+rng.IntN(2)] {
		amount := 1 + rng.Int64N(maxTransfer)
		t.Ops[0].By -= amount
		t.Ops = append(t.Ops, lincheck.Op{Kind: lincheck.Add, Key: accounts[to], By: amount})
	}
	execute(t)
	b.recordTransfer(t)
}

func (b *bank) recordTransfer(t *lincheck.Txn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if t.Status == lincheck.Committed {
		b.transfers++
	}
	for _, op := range t.Ops {
		switch t.Status {
		case lincheck.Committed:
			b.low[op.Key] += op.By
			b.high[op.Key] += op.By
		case lincheck.Unknown:
			b.low[op.Key] += min(op.By, 0)
			b.high[op.Key] += max(op.By, 0)
		}
	}
}

// read checks the balances in one transaction, and returns them. It returns nil if the transaction fails.
func (b *bank) read(execute lincheck.Executor) (balances []string) {
	t := lincheck.ReadAll(accounts...)
	if execute(t); t.Status != lincheck.Committed {
		return nil
	}
	for _, result := range t.Results {
		balances = append(balances, result.Text)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reads++
	b.checkSnapshot("a transaction through "+t.Node, balances)
	return balances
}

// checkSnapshot checks the balances of all accounts. The caller holds mu.
func (b *bank) checkSnapshot(source string, balances []string) {
	total, valid := 0, len(balances) == len(accounts)
	for _, text := range balances {
		balance, err := strconv.Atoi(text)
		total, valid = total+balance, valid && err == nil && balance >= 0
	}
	if want := openingBalance * len(accounts); total != want || !valid {
		b.violations.addf("the bank has %d in %s, want %d and no overdraft: %q", total, source, want, balances)
	}
}

// checkFinal checks that each account has all committed transfers and no refused one. The total alone would not show
// a transfer that was lost or repeated as a whole. No transfer may be in flight.
func (b *bank) checkFinal(execute lincheck.Executor) {
	balances := b.read(execute)
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, text := range balances {
		key := accounts[i]
		low, high := openingBalance+b.low[key], openingBalance+b.high[key]
		if balance, _ := strconv.ParseInt(text, 10, 64); balance < low || balance > high {
			b.violations.addf("%s ends with %q, want %d to %d", key, text, low, high)
		}
	}
}

func (b *bank) check() (violations []string, summary string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	violations = slices.Clone(b.violations)
	if b.transfers == 0 {
		violations = append(violations, "rejected: the bank has made no transfer")
	}
	return violations, fmt.Sprintf("the bank made %d transfers; its total was checked in %d transactions and %d consistent backups; %d backups failed",
		b.transfers, b.reads, b.backups, b.failedBackups)
}
