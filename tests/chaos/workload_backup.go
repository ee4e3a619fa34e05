package chaos

import (
	"context"
	"errors"
	"strings"
	"time"

	"pipelinedht/partition/notify"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

// maxBackupPause bounds the random pause between two consistent backups.
const maxBackupPause = 8 * time.Second

// backUpBank takes consistent backups through random nodes until ctx is done. Backups may fail during faults. For
// speed, most cover only the bank's accounts; the rest cover all keys, and would reveal leaked hidden keys.
func (w *workload) backUpBank(ctx context.Context, c *clients.Client) {
	for notify.Sleep(ctx, time.Duration(c.Rand.Int64N(int64(maxBackupPause)))) {
		prefix := accountPrefix
		if !w.hasLargeDataSet && c.Rand.IntN(4) == 0 {
			prefix = ""
		}
		w.withRandomMember(c.Rand, func(allowed context.Context, m *member) {
			ctx, cancel := contextOfBoth(ctx, allowed)
			defer cancel()
			_ = w.backUp(ctx, m, prefix)
		})
	}
}

// backUp takes a consistent backup and checks the account balances in it.
func (w *workload) backUp(ctx context.Context, through *member, prefix string) error {
	var args []string
	if prefix != "" {
		args = append(args, "--prefix", prefix)
	}
	records, err := harness.Backup(ctx, *through.listenAddr.Load(), w.dir, args...)
	w.bank.recordBackup(records, err)
	return err
}

func (b *bank) recordBackup(records []harness.Record, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if err != nil {
		b.failedBackups++
		if errors.As(err, new(harness.CorruptError)) {
			b.violations.addf("%v", err)
		}
		return
	}

	var balances []string
	for _, rec := range records {
		if isHidden(rec.Key) {
			b.violations.addf("a consistent backup has a hidden key")
		} else if strings.HasPrefix(rec.Key, accountPrefix) {
			balances = append(balances, rec.Value)
		}
	}

	b.backups++
	if err := b.CheckSnapshot("a consistent backup", balances); err != nil {
		b.violations.addf("%v", err)
	}
}

// checkBackup checks that a consistent backup succeeds after the faults.
func (r *run) checkBackup() {
	r.awaitBackup("consistent backup", func() error { return r.workload.backUp(context.Background(), r.cluster.members[0], accountPrefix) })
}

// awaitBackup retries backUp until it succeeds, because a backup that a fault interrupted can block new ones for a
// minute. A nearly full cluster may reject the backup, because repairs can use up all of a node's unreserved space.
func (r *run) awaitBackup(kind string, backUp func() error) {
	err := harness.PollEvery(time.Second, fullReadTimeout, func() error {
		err := backUp()
		if err != nil && isFull(r.cluster) && strings.Contains(err.Error(), "out of space") {
			r.log("the last %s was refused for lack of space", kind)
			return nil
		}
		return err
	})
	if err != nil {
		r.violation("the last %s: %v", kind, err)
	}
}
