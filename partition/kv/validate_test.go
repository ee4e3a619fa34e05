package kv_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

func TestEveryOperationOnAKeyChecksItsLength(t *testing.T) {
	creates := []string{"put", "add", "lock", "batch put", "batch add", "idempotent put"}
	onPrefix := []string{"list", "count", "snapshot", "watch"}
	synctest.Test(t, func(t *testing.T) {
		for name, op := range operations {
			if slices.Contains(onPrefix, name) {
				continue
			}
			want := map[int]kv.Code{0: kv.Invalid, kv.MaxKey - len(kv.LockSuffix): 0, kv.MaxKey + 1: 0, kv.MaxLegacyKey + 1: kv.KeyTooLong}
			if slices.Contains(creates, name) || strings.HasPrefix(name, "transaction") { // even its reads create intents
				want[kv.MaxKey+1] = kv.KeyTooLong
			}
			for length, code := range want {
				s, table := newService(kv.Config{})
				err := op.run(call{t.Context(), s, kv.Caller{}, strings.Repeat("k", length), nil})
				if codeOf(err) != code || (table.calls == 0) != (code != 0) {
					t.Errorf("%s with a key of %d bytes: got %v and %d calls of the table, want code %d", name, length, err, table.calls, code)
				}
			}
		}
	})
}

func TestEveryWriteChecksTheSizeOfItsValue(t *testing.T) {
	for name, limit := range map[string]int{"put": 100, "batch put": 100, "batch restore": 100, "transaction put": 100, "lock": kv.MaxLockOwner} {
		refusal := kv.ValueTooLarge
		if name == "lock" { // Limits.ValueBytes does not raise its limit
			refusal = kv.TooLarge
		}
		for size, want := range map[int]kv.Code{limit: 0, limit + 1: refusal} {
			s, _ := newService(kv.Config{Limits: kv.Limits{ValueBytes: 100}})
			if err := operations[name].run(call{t.Context(), s, kv.Caller{}, "k", make([]byte, size)}); codeOf(err) != want {
				t.Errorf("%s of %d bytes: got %v, want code %d", name, size, err, want)
			}
		}
	}
}

func TestInvalidWritesAreRejected(t *testing.T) {
	s, table := newService(kv.Config{})
	ctx := t.Context()
	k, _ := s.Key(kv.Caller{}, "k", kv.WriteKeys)
	imported := inBatch(kv.WriteKeys, partition.Request{Op: partition.Op{Kind: partition.OpImport}})
	for what, err := range map[string]error{
		"media type": errorOf(k.Put(ctx, partition.Content{MediaType: "a\r\nb"}, kv.WriteOptions{})),
		"TTL":        errorOf(k.Renew(ctx, kv.WriteOptions{TTL: kv.MaxTTL + 1})),
		"bounds":     errorOf(k.Add(ctx, partition.Add{Min: new(int64(2)), Max: new(int64(1))}, kv.WriteOptions{})),
		"kind":       imported.run(call{ctx, s, kv.Caller{}, "k", nil}),
	} {
		if codeOf(err) != kv.Invalid || table.calls > 0 {
			t.Errorf("an invalid %s: got %v and %d calls of the table", what, err, table.calls)
		}
	}
}
