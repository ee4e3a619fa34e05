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
	totals    = "shop/totals/" // has the number of each till's sales
	safeKey   = "shop/safe"    // the lock for which all tills contend
	safeTTL   = 15 * time.Second
)

// keyValueClient is what plain HTTP and the drivers have in common.
type keyValueClient interface {
	Put(key, value string) error
	Get(key string) (value string, found bool, err error)
}

// till is an application beside the shop, in any language.
type till struct {
	t       *testing.T
	name    string
	client  keyValueClient
	mayFail bool // its calls may return errors, but never wrong results

	sales    atomic.Int64          // that were acknowledged
	followed atomic.Pointer[reply] // the latest from follow
}

func (tl *till) saleKey(i int64) string { return fmt.Sprint("shop/sales/", tl.name, "/", i) }

// sell records sales until ctx is done. It repeats a failed one, so that no outcome is unknown in the end.
func (tl *till) sell(ctx context.Context) {
	for notify.Sleep(ctx, salePause) {
		err := harness.PollEvery(salePause, patience, func() error { return tl.report(tl.recordSale()) })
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

// contend takes the lock again and again, until ctx is done. holders counts the tills that have it.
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

// report logs the error of a call, if any, and returns it.
func (tl *till) report(err error) error {
	if err == nil || tl.t.Context().Err() != nil { // the end of the test kills the drivers
		return nil
	}

	tl.t.Logf("%s: %v", tl.name, err)
	if !tl.mayFail {
		tl.t.Fail()
	}
	return err
}

// checkFollowed returns nil if the till's follow shows these totals.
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
