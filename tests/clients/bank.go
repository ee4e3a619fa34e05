package clients

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"

	"pipelinedht/partition/lincheck"
)

const (
	OpeningBalance = 100
	// maxTransfer is high enough that some transfers are rejected for insufficient funds.
	maxTransfer = 60
)

// Bank moves money between accounts. Every snapshot of the accounts must have the same total and no overdraft. Its
// methods return errors only for violations, not for failed transactions. It is safe for concurrent use.
type Bank struct {
	accounts []string

	mu sync.Mutex
	// low and high bound the net change of each account. They differ when transfers have unknown outcomes.
	low, high         map[string]int64
	transfers, audits int
}

// Accounts returns count account keys with the given prefix.
func Accounts(prefix string, count int) (keys []string) {
	for i := range count {
		keys = append(keys, prefix+strconv.Itoa(i))
	}
	return keys
}

// NewBank returns a Bank for the given account keys. There must be at least three.
func NewBank(accounts []string) *Bank {
	return &Bank{accounts: accounts, low: make(map[string]int64), high: make(map[string]int64)}
}

// Opening returns the transaction that funds the accounts. It must run before all others.
func (b *Bank) Opening() *lincheck.Txn {
	t := new(lincheck.Txn)
	for _, key := range b.accounts {
		t.Ops = append(t.Ops, lincheck.Op{Kind: lincheck.Add, Key: key, By: OpeningBalance})
	}
	return t
}

// Transfer moves money from one account to one or two others.
func (b *Bank) Transfer(rng *rand.Rand, execute lincheck.Executor) {
	order := rng.Perm(len(b.accounts))
	t := &lincheck.Txn{Ops: []lincheck.Op{{Kind: lincheck.Add, Key: b.accounts[order[0]]}}}
	for _, to := range order[1 : 2+rng.IntN(2)] {
		amount := 1 + rng.Int64N(maxTransfer)
		t.Ops[0].By -= amount
		t.Ops = append(t.Ops, lincheck.Op{Kind: lincheck.Add, Key: b.accounts[to], By: amount})
	}

	execute(t)
	b.Record(t)
}

// Record updates the expected balances with the outcome of a finished transfer.
func (b *Bank) Record(t *lincheck.Txn) {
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

// Audit reads all balances in one transaction, checks them and returns them. It returns nil, nil if the transaction
// fails.
func (b *Bank) Audit(execute lincheck.Executor) (balances []string, err error) {
	t := lincheck.ReadAll(b.accounts...)
	execute(t)
	if t.Status != lincheck.Committed {
		return nil, nil
	}
	for _, result := range t.Results {
		balances = append(balances, result.Text)
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	b.audits++
	return balances, b.CheckSnapshot("a transaction through "+t.Node, balances)
}

// CheckSnapshot returns an error unless the balances cover all accounts, add up to the opening total and show no
// overdraft. source names the snapshot in the error.
func (b *Bank) CheckSnapshot(source string, balances []string) error {
	total := 0
	isValid := len(balances) == len(b.accounts)
	for _, text := range balances {
		balance, err := strconv.Atoi(text)
		total += balance
		isValid = isValid && err == nil && balance >= 0
	}

	want := OpeningBalance * len(b.accounts)
	if total != want || !isValid {
		return fmt.Errorf("the bank has %d in %s, want %d and no overdraft: %q", total, source, want, balances)
	}
	return nil
}

// CheckFinal checks that each balance reflects every committed transfer and no rejected transfer. The total alone would
// not reveal a whole transfer that was lost or duplicated. No transfer may be in flight.
func (b *Bank) CheckFinal(execute lincheck.Executor) error {
	balances, err := b.Audit(execute)

	b.mu.Lock()
	defer b.mu.Unlock()
	for i, text := range balances {
		key := b.accounts[i]
		low := OpeningBalance + b.low[key]
		high := OpeningBalance + b.high[key]
		balance, _ := strconv.ParseInt(text, 10, 64) // Audit has already reported malformed balances
		if balance < low || balance > high {
			err = errors.Join(err, fmt.Errorf("%s ends with %q, want %d to %d", key, text, low, high))
		}
	}
	return err
}

// Committed returns how many transfers and audits have committed.
func (b *Bank) Committed() (transfers, audits int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.transfers, b.audits
}
