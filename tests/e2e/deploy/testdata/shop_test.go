// Package shop stands for a user's module, which has this one as a dependency.
package shop

import (
	"context"
	"errors"
	"testing"
	"time"

	"pipelinedht/cmd/embedded/embeddedtest"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

func TestWriteCountLockAndFollow(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	nodes := embeddedtest.Cluster(t)
	ctx := t.Context()
	a, b := client.New(nodes[0].Addr()), client.New(nodes[1].Addr())
	defer a.Close()
	defer b.Close()

	_, err := a.Put(ctx, "users/7", []byte("Ada"), client.PutOptions{})
	must(err)
	if got, err := b.Get(ctx, "users/7"); err != nil || string(got.Bytes) != "Ada" {
		t.Errorf("get: got %q, %v", got.Bytes, err)
	}

	for i, c := range []*client.Client{a, b} {
		if sum, _, err := c.Add(ctx, "hits", 1, client.AddOptions{}); err != nil || sum != int64(i+1) {
			t.Errorf("add: got %d, %v, want %d", sum, err, i+1)
		}
	}

	first, err := a.Lock(ctx, "job", time.Minute)
	must(err)
	briefly, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	if _, err := b.Lock(briefly, "job", time.Minute); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("a lock that is held: got %v", err)
	}
	must(first.Unlock(ctx))
	second, err := b.Lock(ctx, "job", time.Minute)
	must(err)
	if second.Token() <= first.Token() {
		t.Errorf("fencing tokens: got %d after %d", second.Token(), first.Token())
	}
	must(second.Unlock(ctx))

	for event, err := range b.Watch(ctx, client.Watching{Prefix: "users/"}) {
		must(err)
		switch {
		case event.Kind != record.EventPut:
		case string(event.Value) == "Ada":
			_, err := a.Put(ctx, "users/7", []byte("Grace"), client.PutOptions{})
			must(err)
		case string(event.Value) == "Grace":
			return
		}
	}
	t.Error("the watch has ended before the change")
}
