package client

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
)

func TestTransactionIsRoutedToMinimizeRoundTrips(t *testing.T) {
	c := New("http://one:1", "http://two:1", "http://far:1")
	defer c.Close()
	s := c.session()

	l := &layout{cluster: s.targetCluster(), primaries: make([]atomic.Pointer[member], partition.MaxPartitions)}
	lead := func(address string, roundTrip time.Duration, keys ...string) {
		m := &member{Address: address}
		m.usable.Store(true)
		s.nodeAt(address).roundTrip.nanos.Store(int64(roundTrip))
		for _, key := range keys {
			l.primaries[partition.Of([]byte(key), len(l.primaries))].Store(m)
		}
	}
	lead("one:1", time.Millisecond, "a", "b")
	lead("two:1", time.Millisecond, "c", "d")
	lead("far:1", farRoundTrip, "e")
	s.cluster.layout.Store(l)

	for keys, want := range map[string]string{"a": "a", "c a": "c", "d a c": "d", "b a c": "a", "a e": ""} {
		txn := s.atomicCall(operationsOn("put", strings.Fields(keys)...))
		if txn.key() != want {
			t.Errorf("%s is routed by %q, want %q", keys, txn.key(), want)
		}
	}
}

func operationsOn(op string, keys ...string) (operations []record.Operation) {
	for _, key := range keys {
		operations = append(operations, record.Operation{Op: op, Key: key})
	}
	return operations
}

func TestTransactionIsMultiplexedOnlyIfSmall(t *testing.T) {
	c := New("http://node:1")
	defer c.Close()

	writes := operationsOn("put", "a", "b")
	for name, tt := range map[string]struct {
		operations []record.Operation
		want       bool
	}{
		"few writes":  {writes, true},
		"many writes": {slices.Repeat(writes, maxMuxOperations), false},
		"with a get":  {slices.Concat(writes, operationsOn("get", "c")), false},
	} {
		txn := c.session().atomicCall(tt.operations)
		txn.layout = new(layout)
		if txn.canMux() != tt.want {
			t.Errorf("%s: mergeable is %v", name, !tt.want)
		}
	}
}

func TestOnlySmallTransactionsWithoutWritesAreSentAsMultiplexedReads(t *testing.T) {
	c := New("http://node:1")
	defer c.Close()

	get := operationsOn("get", "a")
	for name, tt := range map[string]struct {
		operations []record.Operation
		want       bool
	}{
		"few gets":     {slices.Repeat(get, maxMuxGets), true},
		"many gets":    {slices.Repeat(get, maxMuxGets+1), false},
		"with a check": {slices.Concat(get, operationsOn("check", "b")), true},
		"with a put":   {slices.Concat(get, operationsOn("put", "b")), false},
	} {
		txn := c.session().atomicCall(tt.operations)
		if got := txn.canMuxRead(); got != tt.want {
			t.Errorf("%s: got %t, want %t", name, got, tt.want)
		}
	}
}
