package host

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// An old or broken node retries its requests ten times a second.
func TestInvalidRequestsAreLoggedOnceAMinute(t *testing.T) {
	noPartition, _ := rpc.EncodeRequest(&rpc.SnapshotPage{Partition: 7, MaxBytes: 1})
	for name, request := range map[string][]byte{"unknown opcode": {200}, "no such partition": noPartition} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log bytes.Buffer
				h, closeAll := openTest(t, func(c *Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
				defer closeAll()
				synctest.Wait()
				serve := func() {
					parts, _ := h.Serve(t.Context(), 2, request)
					wantOnly(t, rpc.DecodeResponse(new(rpc.SnapshotPage), bytes.Join(parts, nil)), partition.ErrUnavailable)
				}
				for minute := 1; minute <= 2; minute++ {
					for range 10 {
						serve()
					}
					if lines := bytes.Count(log.Bytes(), []byte("invalid requests")); lines != minute {
						t.Errorf("%d lines in the log in minute %d:\n%s", lines, minute, log.Bytes())
					}
					time.Sleep(time.Minute)
					synctest.Wait() // the timer that ends the minute fires at the same instant
				}
			})
		})
	}
}

// The goroutine that reads a connection must not wait for writes, and must not execute any twice.
func TestFastPathDeclinesConditionalExpiringAndOldTermWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, closeAll := openTest(t, nil)
		defer closeAll()
		synctest.Wait()

		write := func(counter uint64, change func(op *partition.Op)) []byte {
			op := partition.Op{
				Kind: partition.OpPut, Key: []byte("k"), Value: partition.Content{Bytes: []byte("v")}.Value(),
				ID: partition.OpID{Node: 2, Incarnation: 1, Counter: counter}, Attempt: 1, Term: h.Map().Rows[0].Term,
			}
			change(&op)
			request, value := rpc.EncodeRequest(&rpc.Write{Op: op})
			return append(request, value...)
		}
		replies := make(chan [][]byte, 1)
		respond := func(reply [][]byte) { replies <- reply }

		for name, body := range map[string][]byte{
			"conditional":  write(1, func(op *partition.Op) { op.Condition.IfAbsent = true }),
			"with a TTL":   write(2, func(op *partition.Op) { op.TTL = time.Minute }),
			"of old terms": write(3, func(op *partition.Op) { op.Term-- }),
		} {
			if _, taken := h.ServeAtOnce(t.Context(), body, respond); taken {
				t.Errorf("a write was taken: %s", name)
			}
		}

		plain := write(4, func(*partition.Op) {})
		if _, taken := h.ServeAtOnce(t.Context(), plain, nil); taken {
			t.Error("a write was taken without a respond function")
		}

		var first partition.Timestamp
		for attempt := range 2 { // the retry gets its outcome from the log
			if _, taken := h.ServeAtOnce(t.Context(), plain, respond); !taken {
				parts, _ := h.Serve(t.Context(), 2, plain)
				respond(parts)
			}

			q := new(rpc.Write)
			if err := rpc.DecodeResponse(q, bytes.Join(<-replies, nil)); err != nil || q.Outcome.Timestamp == 0 {
				t.Fatalf("attempt %d: %+v, %v", attempt, q.Outcome, err)
			}
			if first == 0 {
				first = q.Outcome.Timestamp
			} else if q.Outcome.Timestamp != first {
				t.Errorf("the write was executed twice: %v, then %v", first, q.Outcome.Timestamp)
			}
		}
	})
}

// readsAtOnce reports whether the primary serves another node's read of k on the connection's goroutine.
func (w *world) readsAtOnce() bool {
	request := slices.Concat(rpc.EncodeRequest(&rpc.Read{Key: []byte("k"), MaxBytes: 100}))
	_, taken := w.node(1).ServeAtOnce(context.Background(), request, nil)
	return taken
}

func TestFastPathDeclinesReadWithoutLeaseOrWithPendingWrite(t *testing.T) {
	for name, spoil := range map[string]func(w *world){
		"with a pending write": func(w *world) { w.writeWhileIsolated(context.Background()) },
		"without a lease":      func(w *world) { w.isolate(1, true); time.Sleep(1300 * time.Millisecond) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := twoNodes(t, nil)
				defer w.close()
				if !w.readsAtOnce() {
					t.Fatal("no read is served at once")
				}
				if spoil(w); w.readsAtOnce() {
					t.Error("the read is served")
				}
			})
		})
	}
}
