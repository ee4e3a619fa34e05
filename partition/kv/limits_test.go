package kv_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
	"pipelinedht/partition/txn"
)

const large = 1 << 20

func TestAdmissionRejectsCallBeyondLimit(t *testing.T) {
	limits := kv.Limits{Requests: 2, Waiting: 3, ValueBytes: 1, LargeBytes: 300 << 10}
	admitted := map[string]int{"wait": 3, "watch": 2, "list": 32, "snapshot": 32, "count": 8}
	for name, op := range operations {
		n, ok := admitted[name]
		if !ok {
			n = limits.Requests
		}
		if strings.HasPrefix(name, "transaction") {
			n = 1 // they must leave room for other requests
		}

		synctest.Test(t, func(t *testing.T) {
			s, table := newService(kv.Config{Limits: limits})
			table.block = make(chan struct{})
			c := call{t.Context(), s, kv.Caller{}, "k", nil}
			done := make(chan error)

			for range n {
				go func() { done <- op.run(c) }()
			}
			synctest.Wait()
			if err := op.run(c); !errors.Is(err, partition.ErrUnavailable) {
				t.Errorf("%s number %d: got %v, want it refused", name, n+1, err)
			}

			close(table.block)
			for range n {
				if err := <-done; err != nil {
					t.Errorf("%s within the limit: %v", name, err)
				}
			}
			if err := op.run(c); err != nil {
				t.Errorf("%s after the others have finished: %v", name, err)
			}
		})
	}
}

// The caller holds no Reservation for its values, so the Service must reserve the memory.
func TestAdmissionCountsLargeValues(t *testing.T) {
	for _, name := range []string{"get", "put", "batch put"} {
		synctest.Test(t, func(t *testing.T) {
			s, table := newService(kv.Config{Limits: kv.Limits{ValueBytes: large, LargeBytes: large}})
			table.value = make([]byte, large)
			c := call{t.Context(), s, kv.Caller{}, "k", make([]byte, large)}
			other := s.NewReservation()
			if err := other.Grow(t.Context(), large/2); err != nil {
				t.Fatal(err)
			}
			if err := operations[name].run(c); !errors.Is(err, kv.ErrBusy) {
				t.Errorf("%s without memory: got %v, want ErrBusy", name, err)
			}
			other.Release()
			for range 2 { // the second time shows that the memory was released
				if err := operations[name].run(c); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}
		})
	}
}

// stuckKeys is a Table whose transactions never end if their first key begins with "stuck".
type stuckKeys struct{ *fakeTable }

func (s stuckKeys) Transact(ctx context.Context, req *txn.Request) (txn.Response, error) {
	if bytes.HasPrefix(req.Operations[0].Op.Key, []byte("stuck")) {
		<-ctx.Done()
	}
	return s.fakeTable.Transact(ctx, req)
}

func TestTransactionIsAdmittedBesideBacklogsOnOtherKeys(t *testing.T) {
	const backlog, hotKeys = 1000, 3
	// With little memory, transactions that read have a lower limit than the others.
	for name, limits := range map[string]kv.Limits{"transaction put": {}, "transaction get": {LargeBytes: 64 << 20}} {
		synctest.Test(t, func(t *testing.T) {
			table := stuckKeys{&fakeTable{cluster: ownCluster}}
			s := kv.New(kv.Config{Table: table, Cluster: table, Limits: limits})
			transact := func(ctx context.Context, key string) error {
				return operations[name].run(call{ctx, s, kv.Caller{}, key, nil})
			}

			for range 2 { // the second time shows that the backlog has released its slots
				ctx, cancel := context.WithCancel(t.Context())
				for i := range backlog {
					go func() { _ = transact(ctx, fmt.Sprint("stuck", i%hotKeys)) }()
				}
				synctest.Wait()

				began := time.Now()
				if err := transact(ctx, "other"); err != nil || time.Since(began) > 0 {
					t.Errorf("%s on another key: got %v after %v, want success at once", name, err, time.Since(began))
				}
				cancel()
				synctest.Wait()
			}
		})
	}
}

func TestTransactionIsAdmittedBesideBacklogOnLaterKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := stuckKeys{&fakeTable{cluster: ownCluster}}
		s := kv.New(kv.Config{Table: table, Cluster: table})
		put := func(keys ...string) error {
			tx := s.NewTransaction(kv.Caller{}, len(keys))
			for _, key := range keys {
				op := kv.BatchOp{Key: key}
				op.Op.Kind = partition.OpPut
				if err := tx.Add(&op); err != nil {
					return err
				}
			}
			return errorOf(tx.Commit(t.Context(), "", nil))
		}

		for i := range 200 {
			go func() { _ = put(fmt.Sprint("stuck", i), "hot") }()
		}
		synctest.Wait()

		if err := put("other"); err != nil {
			t.Errorf("a transaction on another key: got %v, want success", err)
		}
	})
}
