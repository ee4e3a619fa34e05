package app

import (
	"context"
	"testing"
)

// bank is a store for one caller.
type bank struct {
	Client
	balances Ledger
	applies  int64 // how often it applies each transaction
}

func (b *bank) Add(_ context.Context, account string, amount int64) error {
	b.balances[account] += amount
	return nil
}

func (b *bank) Transfer(_ context.Context, from, to string, amount int64) error {
	b.balances[from] -= b.applies * amount
	b.balances[to] += b.applies * amount
	return nil
}

func (b *bank) Buy(_ context.Context, order string, customer int64, stock string, count int64) error {
	b.balances[order] = min(b.applies, 1) * customer
	b.balances[stock] -= b.applies * count
	return nil
}

func (b *bank) PutIfExists(_ context.Context, key string, number int64, _ string) error {
	b.balances[key] = min(b.applies, 1) * number
	return nil
}

func (b *bank) Balances(_ context.Context, accounts []string) (balances []int64, _ error) {
	for _, account := range accounts {
		balances = append(balances, b.balances[account])
	}
	return balances, nil
}

// Neither a lost nor a repeated transfer changes the sum of all balances.
func TestAuditFindsLostAndRepeatedTransactions(t *testing.T) {
	for _, op := range []Op{Transfer, Shop, CheckedPut} {
		for applies := range int64(3) {
			a := &App{client: &bank{balances: Ledger{}, applies: applies}}
			load := Load{Op: op, Callers: 1, Keys: 2, ValueBytes: MinValueBytes}
			var report Report
			if err := a.Run(load, &report); err != nil {
				t.Fatal(err)
			}

			isCorrect := applies == 1 || (op == CheckedPut && applies > 1) // a put is idempotent
			if err := a.Audit(report.Changes, nil); (err == nil) != isCorrect {
				t.Errorf("%s was applied %d times, and the audit returned %v", op, applies, err)
			}
		}
	}
}
