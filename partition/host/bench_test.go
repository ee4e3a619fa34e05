package host

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/wire"
)

// directNet is the Net of one of two hosts. It delivers without delay, so that only the hosts are measured.
type directNet struct {
	from     partition.NodeID
	to       atomic.Pointer[Host]
	messages chan func()
}

func (d *directNet) Send(_ partition.NodeID, lane partition.Lane, body ...[]byte) bool {
	message := slices.Concat(body...)
	select {
	case d.messages <- func() { d.to.Load().Message(d.from, 1, lane, message) }:
		return true
	default:
		return false
	}
}

func (d *directNet) Call(ctx context.Context, _ partition.NodeID, _ partition.Lane, body ...[]byte) ([]byte, error) {
	to, request := d.to.Load(), slices.Concat(body...)
	if to == nil { // it has not been opened yet
		return nil, wire.ErrNotSent
	}
	if reply, done := to.ServeAtOnce(ctx, request, nil); done {
		return reply, nil
	}
	parts, sent := to.Serve(ctx, d.from, request)
	if sent != nil {
		defer sent()
	}
	return slices.Concat(parts...), nil
}

func (d *directNet) Wait(ctx context.Context, to partition.NodeID, body []byte) ([]byte, error) {
	return d.Call(ctx, to, partition.Small, body)
}

// openTwo opens two hosts in memory, each with a replica of the only partition.
func openTwo(b *testing.B) (primary, follower *Host) {
	shared := newSharedMap(shape{partitions: 1, replicas: 2, nodes: 2})
	wires := []*directNet{{from: 1, messages: make(chan func(), 1<<16)}, {from: 2, messages: make(chan func(), 1<<16)}}
	hosts := make([]*Host, 2)
	for i := range hosts {
		store, err := storage.Open(storage.Options{Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			b.Fatal(err)
		}

		self := partition.NodeID(i + 1)
		hosts[i], err = Open(Config{
			Self: self, Incarnation: 1, Generation: 1, Store: store, Net: wires[i], Cluster: shared.join(self, 1, 0),
			Fatal: func(err error) { b.Error(err) }, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { store.Close() })
	}

	wires[0].to.Store(hosts[1])
	wires[1].to.Store(hosts[0])
	for _, w := range wires {
		go func() {
			for deliver := range w.messages {
				deliver()
			}
		}()
	}
	b.Cleanup(func() {
		for _, h := range hosts {
			h.Close()
		}
	})

	shared.place(func(int) []partition.NodeID { return []partition.NodeID{1, 2} })
	for deadline := time.Now().Add(10 * time.Second); !shared.latest().Settled(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			b.Fatal("the second replica is not in sync within 10s")
		}
	}
	return hosts[0], hosts[1]
}

func benchmarkKeys(b *testing.B, through *Host) [][]byte {
	keys := make([][]byte, 1024)
	for i := range keys {
		keys[i] = fmt.Append(nil, "key", i)
		op := partition.Op{Kind: partition.OpPut, Key: keys[i], Value: make([]byte, 100)}
		if _, _, err := through.Write(b.Context(), op); err != nil {
			b.Fatal(err)
		}
	}
	return keys
}

func benchmarkGet(b *testing.B, through *Host) {
	keys := benchmarkKeys(b, through)
	for i := 0; b.Loop(); i++ {
		res, err := through.Get(b.Context(), keys[i%len(keys)], 64<<10)
		if err != nil || !res.Found {
			b.Fatal(res.Found, err)
		}
		res.Close()
	}
}

func BenchmarkGetAtPrimary(b *testing.B) {
	primary, _ := openTwo(b)
	benchmarkGet(b, primary)
}

func BenchmarkGetThroughAnotherNode(b *testing.B) {
	_, follower := openTwo(b)
	benchmarkGet(b, follower)
}

func BenchmarkPut(b *testing.B) {
	primary, _ := openTwo(b)
	keys := benchmarkKeys(b, primary)
	for i := 0; b.Loop(); i++ {
		op := partition.Op{Kind: partition.OpPut, Key: keys[i%len(keys)], Value: make([]byte, 100)}
		if _, _, err := primary.Write(b.Context(), op); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkCounter has 20 workers increment one key.
func BenchmarkCounter(b *testing.B) {
	count := func(b *testing.B, one func(through *Host) (done bool)) {
		primary, follower := openTwo(b)
		b.SetParallelism(max(1, 20/runtime.GOMAXPROCS(0)))
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				for i := 0; !one([]*Host{primary, follower}[i%2]); i++ {
				}
			}
		})
	}

	b.Run("add", func(b *testing.B) {
		count(b, func(through *Host) bool {
			_, _, err := through.Write(b.Context(), addTo("hits", 1))
			return err == nil
		})
	})

	b.Run("read, change, write", func(b *testing.B) {
		count(b, func(through *Host) bool {
			res, err := through.Get(b.Context(), []byte("hits"), 64<<10)
			if err != nil {
				return false
			}
			defer res.Close()

			op := partition.Op{Kind: partition.OpPut, Key: []byte("hits"), Value: []byte("0"), Condition: partition.Condition{IfAbsent: !res.Found}}
			if res.Found {
				op.Condition.IfTimestamp = []partition.Timestamp{res.Record.Timestamp}
			}
			out, _, err := through.Write(b.Context(), op)
			return err == nil && !out.Failed
		})
	})
}
