package app

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
)

// AccountClient is a Client that also supports account balances.
type AccountClient interface {
	// Add adds to a balance, which starts at 0.
	Add(ctx context.Context, account string, amount int64) error
	// Transfer moves an amount between two accounts atomically. It refuses an overdraft.
	Transfer(ctx context.Context, from, to string, amount int64) error
	// Buy creates the order with the customer's number as its value, and subtracts count from the stock, atomically. It
	// refuses an order that exists, and a count that exceeds the stock.
	Buy(ctx context.Context, order string, customer int64, stock string, count int64) error
	// PutIfExists stores a number under a new key. It refuses unless the flag exists when the write takes effect.
	PutIfExists(ctx context.Context, key string, number int64, flag string) error
	// Balances returns the balance of each account. accounts must be sorted.
	Balances(ctx context.Context, accounts []string) ([]int64, error)
}

const (
	openingBalance = 1_000_000_000 // large enough that no load overdraws an account
	maxAmount      = 100           // largest transfer
	maxTickets     = 4             // largest order
	auditBatch     = 100           // etcd takes at most 128 keys in a request
	auditCallers   = 16            // a single caller would take many seconds to audit distant servers
)

// The keys of Shop and CheckedPut. Each shared key sorts after the new keys, so key order alone would lock it.
const (
	orderPrefix = "orders/"
	stockKey    = "stock/tickets"
	entryPrefix = "entries/"
	flagKey     = "flags/open"
)

// Ledger maps account keys to amounts. Orders and entries hold numbers too, so that they are audited as accounts are.
type Ledger map[string]int64

// bookkeeper changes balances, and notes each change that the store has acknowledged.
type bookkeeper struct {
	client AccountClient

	mu      sync.Mutex // guards changes
	changes Ledger
}

// accountCall returns the call that performs op on the accounts, and records acknowledged changes in a.changes.
func (a *App) accountCall(op Op, accounts []string) call {
	a.changes = Ledger{}
	b := &bookkeeper{client: a.client.(AccountClient), changes: a.changes}

	switch op {
	case Open:
		return func(ctx context.Context, n int) error {
			if n == 0 {
				return b.open(ctx, accounts[n], stockKey, flagKey)
			}
			return b.open(ctx, accounts[n])
		}
	case HotCounter:
		return func(ctx context.Context, _ int) error { return b.add(ctx, accounts[0], 1) }
	case Shop:
		return func(ctx context.Context, _ int) error {
			return b.buy(ctx, newKey(orderPrefix), int64(1+a.choose()), 1+rand.Int64N(maxTickets))
		}
	case CheckedPut:
		return func(ctx context.Context, _ int) error {
			return b.putIfFlagExists(ctx, newKey(entryPrefix), 1+rand.Int64N(maxAmount))
		}
	default:
		return func(ctx context.Context, _ int) error {
			from, to := a.choosePair()
			return b.transfer(ctx, accounts[from], accounts[to], 1+rand.Int64N(maxAmount))
		}
	}
}

// choosePair returns the indexes of two distinct random keys.
func (a *App) choosePair() (int, int) {
	for {
		if i, j := a.choose(), a.choose(); i != j {
			return i, j
		}
	}
}

// newKey returns a key that no application has used.
func newKey(prefix string) string { return prefix + strconv.FormatUint(rand.Uint64(), 10) }

func (b *bookkeeper) open(ctx context.Context, accounts ...string) error {
	for _, account := range accounts {
		if err := b.add(ctx, account, openingBalance); err != nil {
			return err
		}
	}
	return nil
}

func (b *bookkeeper) add(ctx context.Context, account string, amount int64) error {
	if err := b.client.Add(ctx, account, amount); err != nil {
		return err
	}
	b.note(account, amount)
	return nil
}

func (b *bookkeeper) transfer(ctx context.Context, from, to string, amount int64) error {
	if err := b.client.Transfer(ctx, from, to, amount); err != nil {
		return err
	}
	b.note(from, -amount)
	b.note(to, amount)
	return nil
}

func (b *bookkeeper) buy(ctx context.Context, order string, customer, count int64) error {
	if err := b.client.Buy(ctx, order, customer, stockKey, count); err != nil {
		return err
	}
	b.note(order, customer)
	b.note(stockKey, -count)
	return nil
}

func (b *bookkeeper) putIfFlagExists(ctx context.Context, key string, number int64) error {
	if err := b.client.PutIfExists(ctx, key, number, flagKey); err != nil {
		return err
	}
	b.note(key, number)
	return nil
}

func (b *bookkeeper) note(account string, amount int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.changes[account] += amount
}

// Audit returns an error unless the store has exactly these balances.
func (a *App) Audit(want Ledger, _ *struct{}) error {
	batches := slices.Collect(slices.Chunk(slices.Sorted(maps.Keys(want)), auditBatch))
	readEach := Load{Op: Warm, Keys: len(batches), Callers: auditCallers}
	_, err := readEach.Loop(func(ctx context.Context, n int) error { return a.auditAccounts(ctx, batches[n], want) })
	return err
}

func (a *App) auditAccounts(ctx context.Context, accounts []string, want Ledger) error {
	balances, err := a.client.(AccountClient).Balances(ctx, accounts)
	if err != nil {
		return err
	}
	if len(balances) != len(accounts) {
		return fmt.Errorf("%s has only %d of the %d accounts from %s on", a.cluster.Store, len(balances), len(accounts), accounts[0])
	}

	for i, account := range accounts {
		if balances[i] != want[account] {
			return fmt.Errorf("%s has %d in %s, but has acknowledged %d", a.cluster.Store, balances[i], account, want[account])
		}
	}
	return nil
}

// DecimalBalances implements Balances for a store that keeps a number as an ordinary value.
func DecimalBalances(ctx context.Context, client MultiClient, accounts []string) ([]int64, error) {
	values, err := client.GetMany(ctx, accounts, false)
	if err != nil {
		return nil, err
	}

	balances := make([]int64, len(values))
	for i, value := range values {
		if balances[i], err = strconv.ParseInt(string(value), 10, 64); err != nil {
			return nil, fmt.Errorf("%s: %w", accounts[i], err)
		}
	}
	return balances, nil
}
