package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/clients"
)

const accountPrefix = txnPrefix + "account-"

var accounts = clients.Accounts(accountPrefix, 8)

// bank wraps a clients.Bank, and collects the violations found in audits and backups. It is safe for concurrent use.
type bank struct {
	*clients.Bank

	mu                     sync.Mutex
	backups, failedBackups int
	violations             findings
}

func newBank() *bank { return &bank{Bank: clients.NewBank(accounts)} }

// step moves money, or sometimes reads all accounts.
func (b *bank) step(rng *rand.Rand, execute lincheck.Executor) {
	if rng.IntN(4) > 0 {
		b.Transfer(rng, execute)
		return
	}
	_, err := b.Audit(execute)
	b.note(err)
}

func (b *bank) checkFinal(execute lincheck.Executor) { b.note(b.CheckFinal(execute)) }

func (b *bank) note(violation error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if violation != nil {
		b.violations.addf("%v", violation)
	}
}

func (b *bank) check() (violations []string, summary string) {
	transfers, audits := b.Committed()
	b.mu.Lock()
	defer b.mu.Unlock()
	violations = slices.Clone(b.violations)
	if transfers == 0 {
		violations = append(violations, "rejected: the bank has made no transfer")
	}
	return violations, fmt.Sprintf("the bank made %d transfers; its total was checked in %d transactions and %d consistent backups; %d backups failed",
		transfers, audits, b.backups, b.failedBackups)
}
