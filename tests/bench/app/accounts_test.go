package app

import (
	"context"
	"testing"
)

// bank is a store for one caller.
type bank struct {
	Client
	balances Ledger
	applies  int64 // how often it applies each transfer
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

func (b *bank) Balances(_ context.Context, accounts []string) (balances []int64, _ error) {
	for _, account := range accounts {
		balances = append(balances, b.balances[account])
	}
	return balances, nil
}

// Neither fault changes the sum of all balances.
func TestAuditFindsLostAndRepeatedTransfers(t *testing.T) {
	for applies := range int64(3) {
		a := &App{client: &bank{balances: Ledger{}, applies: applies}}
		if err := a.accountCall(Transfer, []string{"anna", "bert"})(t.Context(), 0); err != nil {
			t.Fatal(err)
		}

		err := a.Audit(a.changes, nil)
		if (err == nil) != (applies == 1) {
			t.Errorf("the audit of a transfer that was applied %d times: %v", applies, err)
		}
	}
}
