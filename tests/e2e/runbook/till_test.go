//go:build e2e

package runbook_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/partition/notify"
	"pipelinedht/tests/harness"
)

const (
	salePause = 200 * time.Millisecond
	totals    = "shop/totals/" // prefix of the keys that hold each till's number of sales
	safeKey   = "shop/safe"    // the lock for which all tills contend
	safeTTL   = 15 * time.Second
)

// keyValueClient is implemented by harness.Client, for plain HTTP, and by driver, for the client libraries.
type keyValueClient interface {
	Put(key, value string) error
	Get(key string) (value string, found bool, err error)
}

// till is a sample application, a cash register, that records sales through plain HTTP or any client library.
type till struct {
	t       *testing.T
	name    string
	client  keyValueClient
	mayFail bool // its calls may return errors, but never wrong results

	sales    atomic.Int64          // number of acknowledged sales
	followed atomic.Pointer[reply] // the latest result of the watch on the sales totals
}

func (tl *till) saleKey(i int64) string { return fmt.Sprint("shop/sales/", tl.name, "/", i) }

// sell records sales until ctx is done. It retries a failed sale, so that every write's outcome is known in the end.
func (tl *till) sell(ctx context.Context) {
	for notify.Sleep(ctx, salePause) {
		err := harness.PollEvery(salePause, waitTimeout, func() error { return tl.report(tl.recordSale()) })
		if err != nil {
			tl.t.Errorf("%s gives up: %v", tl.name, err)
			return
		}
	}
}

func (tl *till) recordSale() error {
	sale := tl.sales.Load() + 1
	item := catalogKey(int(sale % catalogItems))
	_, found, err := tl.client.Get(item)
	if err != nil {
		return err
	}
	if !found {
		tl.t.Errorf("%s reads %s as missing", tl.name, item)
	}

	if err := tl.client.Put(tl.saleKey(sale), "sold"); err != nil {
		return err
	}
	if err := tl.client.Put(totals+tl.name, fmt.Sprint(sale)); err != nil {
		return err
	}
	tl.sales.Store(sale)
	return nil
}

// contend acquires and releases the shared lock until ctx is done. holders counts the lock's current holders, to check
// mutual exclusion.
func (tl *till) contend(ctx context.Context, d *driver, holders *atomic.Int32) {
	turns := 0
	for notify.Sleep(ctx, salePause) {
		_ = tl.report(d.withLock(safeKey, safeTTL, func() {
			if holders.Add(1) > 1 {
				tl.t.Errorf("%s has got a lock that is held", tl.name)
			}
			time.Sleep(salePause)
			holders.Add(-1)
			turns++
		}))
	}
	if turns == 0 {
		tl.t.Errorf("%s has never had the lock", tl.name)
	}
}

// report logs and returns a call's error, and fails the test unless mayFail is set.
func (tl *till) report(err error) error {
	if err == nil || tl.t.Context().Err() != nil { // errors are expected once the test has ended and killed the drivers
		return nil
	}

	tl.t.Logf("%s: %v", tl.name, err)
	if !tl.mayFail {
		tl.t.Fail()
	}
	return err
}

// checkFollowed returns an error unless the till's watch is still running and shows the sales totals in want.
func (tl *till) checkFollowed(want map[string]string) error {
	latest := tl.followed.Load()
	if latest == nil {
		return errors.New("it has shown nothing")
	}
	if latest.End != nil {
		return fmt.Errorf("it has ended: %s", *latest.End)
	}

	var got map[string]string
	if err := json.Unmarshal(latest.Value, &got); err != nil || !maps.Equal(got, want) {
		return fmt.Errorf("got %s, want %v", latest.Value, want)
	}
	return nil
}
