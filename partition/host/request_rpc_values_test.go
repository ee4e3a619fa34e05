package host

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admission"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/txn"
	"pipelinedht/partition/wire"
)

const (
	pageBytes = 60_000
	pages     = 8 // as many as one reply to a batch carries
)

// replyTest is a primary with pages, whose peers take their replies only when the test says so.
type replyTest struct {
	*world
	primary *Host
	lastID  uint64
}

// unsentReply is a call whose reply has not been written to its connection.
type unsentReply struct {
	err    error
	isDone bool
	sent   func()
}

func withPages(t *testing.T, test func(*testing.T, *replyTest)) {
	synctest.Test(t, func(t *testing.T) {
		w := twoNodes(t, func(cfg *Config) { cfg.ReplyBytes, cfg.Timeout = 4<<20, 30*time.Second }) // a share of 2 MiB
		defer w.close()
		for i := range pages {
			w.write(1, partition.Op{Kind: partition.OpPut, Key: pageKey(i), Value: page(i)})
		}
		r := &replyTest{world: w, primary: w.node(1).Host}
		test(t, r)
		if used := r.primary.ReplyUsage().Used; used != 0 {
			t.Errorf("%d bytes are still charged", used)
		}
	})
}

// pass lets time pass, and returns when the calls have replied or are blocked.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func pageKey(i int) []byte { return fmt.Append(nil, "page", i) }
func page(i int) []byte    { return bytes.Repeat([]byte{byte(i + 1)}, pageBytes) }

func readPage() *rpc.Read { return &rpc.Read{Key: pageKey(0), MaxBytes: rpc.MaxBatchedValue} }

func readPages(more ...*partition.Request) *rpc.Batch {
	batch := new(rpc.Batch)
	for i := range pages {
		batch.Requests = append(batch.Requests, &partition.Request{Read: true, Op: partition.Op{Key: pageKey(i)}})
	}
	batch.Requests = append(batch.Requests, more...)
	return batch
}

func (r *replyTest) nextID() partition.OpID {
	r.lastID++
	return partition.OpID{Node: 2, Incarnation: 1, Counter: 1<<40 + r.lastID}
}

// serve has the primary execute call, and returns once it has replied or is blocked.
func (r *replyTest) serve(from id, call rpc.Call) *unsentReply {
	reply := &unsentReply{sent: func() {}}
	head, rest := rpc.EncodeRequest(call)
	go func() {
		parts, release := r.primary.Serve(r.primary.ctx, from, append(head, rest...))
		reply.err = rpc.DecodeResponse(call, slices.Concat(parts...))
		reply.isDone = true
		if release != nil {
			reply.sent = release
		}
	}()
	synctest.Wait()
	return reply
}

// fillShare leaves less than a page of a peer's share free, until drain is called.
func (r *replyTest) fillShare(from id) (drain func()) { return r.fillLane(from, partition.Small) }

func (r *replyTest) fillLane(from id, lane partition.Lane) (drain func()) {
	var replies []*unsentReply
	for r.primary.ReplyUsage().Used+pageBytes < r.primary.ReplyUsage().Size {
		var call rpc.Call = readPage()
		if lane == partition.Bulk {
			call = &rpc.OptimisticReads{AreFirst: true, Reads: []*txn.OptimisticRead{{Key: pageKey(0), Get: true}}}
		}
		replies = append(replies, r.serve(from, call))
	}
	return func() {
		for _, reply := range replies {
			reply.sent()
		}
		pass(time.Second)
	}
}

func TestRepliesWaitUntilEarlierOnesHaveBeenSent(t *testing.T) {
	for name, newCall := range map[string]func(*replyTest) (_ rpc.Call, lastValue func() []byte){
		"a read": func(*replyTest) (rpc.Call, func() []byte) {
			read := &rpc.Read{Key: pageKey(pages - 1), MaxBytes: rpc.MaxBatchedValue}
			return read, func() []byte { return read.Result.Record.Value }
		},
		"a batch": func(*replyTest) (rpc.Call, func() []byte) {
			batch := readPages()
			return batch, func() []byte { return batch.Requests[pages-1].Result.Record.Value }
		},
		"an optimistic read": func(*replyTest) (rpc.Call, func() []byte) {
			looks := &rpc.OptimisticReads{AreFirst: true, Reads: []*txn.OptimisticRead{{Key: pageKey(0), Get: true}, {Key: pageKey(pages - 1), Get: true}}}
			return looks, func() []byte { return looks.Reads[1].Value }
		},
		"a transaction": func(r *replyTest) (rpc.Call, func() []byte) {
			term := r.primary.Map().Rows[0].Term
			now, _ := r.primary.ttlClock.now()
			attempt := txn.Attempt{ID: r.nextID(), Term: term, Cluster: r.primary.Map().Cluster, Deadline: now + partition.Time(time.Minute)}
			steps := new(rpc.Steps)
			for _, i := range []int{0, pages - 1} {
				line := txn.Operation{Op: partition.Op{Key: pageKey(i)}, Get: true}
				steps.Steps = append(steps.Steps, &txn.Step{Kind: txn.Prepare, Term: term, Attempt: attempt, Operation: line, MaxBytes: txn.MaxValueBytes})
			}
			return steps, func() []byte { return steps.Steps[1].Reply.Result.Value }
		},
	} {
		t.Run(name, func(t *testing.T) {
			withPages(t, func(t *testing.T, r *replyTest) {
				call, lastValue := newCall(r)
				lane, _ := call.Lane()
				drain := r.fillLane(2, lane)

				reply := r.serve(2, call)
				pass(time.Second)
				if usage := r.primary.ReplyUsage(); reply.isDone || usage.Used > usage.Size {
					t.Fatalf("the call has not waited: %v, and the usage is %+v", reply.err, usage)
				}

				drain()
				if !reply.isDone || reply.err != nil || !bytes.Equal(lastValue(), page(pages-1)) {
					t.Errorf("got %+v and a value of %d bytes, want the page", reply, len(lastValue()))
				}
				if used := r.primary.ReplyUsage().Used; used < pageBytes-freeReplyBytes {
					t.Errorf("the reply is charged %d bytes, want its size", used)
				}
				reply.sent()
			})
		})
	}
}

func TestFullShareDelaysNeitherSmallRepliesNorOtherPeers(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		drain := r.fillShare(2)
		waiting := r.serve(2, readPages())

		small := r.serve(2, &rpc.Read{Key: []byte("k"), MaxBytes: rpc.MaxBatchedValue})
		other := r.serve(3, readPages())

		if !small.isDone || small.err != nil || !other.isDone || other.err != nil {
			t.Errorf("got %+v for a small value and %+v for another peer, want both replies", small, other)
		}
		drain()
		other.sent()
		waiting.sent()
	})
}

func TestUnsentRepliesToTransactionsDoNotDelayGets(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		drain := r.fillLane(2, partition.Bulk)

		get := r.serve(2, readPage())

		if !get.isDone || get.err != nil {
			t.Errorf("got %+v, want the reply at once", get)
		}
		drain()
		get.sent()
	})
}

func TestBatchReportsItsWriteAtOnceAndOnceIfItsValuesDoNotFit(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		drain := r.fillShare(2)
		add := &partition.Request{Op: partition.Op{
			Kind: partition.OpAdd, Key: []byte("count"), Add: partition.Add{By: 1}, ID: r.nextID(), Attempt: 1, Term: r.primary.Map().Rows[0].Term,
		}}
		batch := readPages(add)

		reply := r.serve(2, batch)
		pass(time.Second)

		if !reply.isDone || reply.err != nil || add.Err != nil || add.Outcome.Sum != 1 {
			t.Errorf("got %+v, %v and the sum %d, want the sum 1", reply, add.Err, add.Outcome.Sum)
		}
		if got := batch.Requests[pages-1].Result.Record.LeftOut; got != pageBytes {
			t.Errorf("the last page has LeftOut %d, want its size", got)
		}
		drain()
		reply.sent()
	})
}

func TestOnlyFewRequestsWaitForReplyMemory(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		for range 2 { // the waiting requests have left
			drain := r.fillShare(2)
			var waiting []*unsentReply
			reply := r.serve(2, readPage())
			for ; !reply.isDone && len(waiting) < 1000; reply = r.serve(2, readPage()) {
				waiting = append(waiting, reply)
			}

			if quarter := 1 << 20; !errors.Is(reply.err, partition.ErrUnavailable) || len(waiting) != quarter/requestBytes-1 {
				t.Errorf("got %v behind %d requests, want a rejection once they take a quarter of ReplyBytes", reply.err, len(waiting))
			}
			batch := readPages()
			if reply := r.serve(2, batch); !reply.isDone || reply.err != nil || batch.Requests[0].Result.Record.LeftOut != pageBytes {
				t.Errorf("a batch got %+v, want its values left out", reply)
			}

			drain()
			for len(waiting) > 0 {
				waiting = slices.DeleteFunc(waiting, func(reply *unsentReply) bool {
					isDone := reply.isDone
					if isDone {
						reply.sent()
						synctest.Wait()
					}
					return isDone
				})
			}
		}
	})
}

// No metric shows the requests that wait for a share.
func TestRequestThatWaitsInVainLeavesTheQueue(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		defer r.fillShare(2)()
		reply := r.serve(2, readPage())
		pass(time.Minute)

		if used := r.primary.shares.of(peerLane{2, partition.Small}, 2).waiting.Usage().Used; !errors.Is(reply.err, partition.ErrUnavailable) || used != 0 {
			t.Errorf("got %v with %d bytes still queued, want a rejection and none", reply.err, used)
		}
	})
}

//test:race
func TestBlockedBatchesKeepAtMostHalfOfTheShare(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		written := r.writeWhileIsolated(t.Context()) // reads of k wait for this write
		var replies []*unsentReply
		for range 4 {
			replies = append(replies, r.serve(2, readPages(&partition.Request{Read: true, Op: partition.Op{Key: []byte("k")}})))
		}

		pass(2 * blockedAfter)
		if usage := r.primary.ReplyUsage(); usage.Used == 0 || usage.Used > usage.Size/2 || replies[0].isDone {
			t.Errorf("got %+v, want blocked batches with up to half of the share", usage)
		}

		r.isolate(1, false)
		<-written
		pass(10 * time.Second)
		for _, reply := range replies {
			if !reply.isDone {
				t.Error("a batch has outlasted the write")
			}
			reply.sent()
		}
	})
}

func TestBlockedReadsKeepAtMostHalfOfTheShare(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		r.isolate(1, true)
		r.serve(2, &rpc.Write{Op: partition.Op{ // reads of the page wait for this write
			Kind: partition.OpPut, Key: pageKey(0), Value: page(1), ID: r.nextID(), Attempt: 1, Term: r.primary.Map().Rows[0].Term,
		}})
		var replies []*unsentReply
		for range 32 { // those beyond half of the share get their memory from the queue
			replies = append(replies, r.serve(2, readPage()))
		}

		pass(2 * blockedAfter)
		if usage := r.primary.ReplyUsage(); usage.Used == 0 || usage.Used > usage.Size/2 || replies[31].isDone {
			t.Errorf("got %+v, want blocked reads with up to half of the share", usage)
		}

		r.isolate(1, false)
		pass(10 * time.Second)
		for _, reply := range replies {
			reply.sent()
		}
	})
}

func TestBatchWithoutMemoryFetchesFewValuesAndLearnsTheirSize(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		sparing := readPages()
		sparing.IsSparing = true
		r.serve(2, sparing).sent()
		if got := admission.ValueBytes(sparing.Requests); got != pageBytes {
			t.Errorf("a sparing batch got %d bytes of values, want one page", got)
		}

		budget := admission.NewBudget(32 << 20)
		all := budget.TryAcquire(t.Context(), 32<<20)
		defer all.Release()
		go budget.Acquire(t.Context(), 1)
		synctest.Wait()
		for _, through := range []id{1, 2} {
			charge := admission.NewCharge(t.Context(), budget, rpc.MaxBatchedValue)
			batch := readPages()
			r.node(through).Batch(charge, batch.Requests)

			kept, wanted := admission.ValueBytes(batch.Requests), 0
			charge.Await(func(_ *admission.Budget, bytes int) (*admission.Hold, error) {
				wanted = bytes + rpc.MaxBatchedValue
				return nil, nil
			})
			if kept > pageBytes || wanted != pages*pageBytes {
				t.Errorf("through node %d, the batch keeps %d bytes and waits for %d, want at most a page and all pages", through, kept, wanted)
			}
		}
	})
}

type fixedBacklog int

func (b fixedBacklog) QueuedBytes() int { return int(b) }

func TestFastPathServesPagesOnlyWhileConnectionKeepsUp(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		for _, c := range []struct {
			key     string
			backlog fixedBacklog
			want    bool
		}{{"page0", 0, true}, {"page0", 1 << 20, false}, {"k", 1 << 20, true}} {
			head, rest := rpc.EncodeRequest(&rpc.Read{Key: []byte(c.key), MaxBytes: rpc.MaxBatchedValue})
			body := append(head, rest...)
			if _, got := r.primary.ServeAtOnce(context.WithValue(t.Context(), wire.BacklogKey{}, c.backlog), body, nil); got != c.want {
				t.Errorf("%s behind %d bytes: taken is %t, want %t", c.key, c.backlog, got, c.want)
			}
		}
	})
}

// Thousands of reads can be between the store and the core's lock at once, each with its value.
func TestReadsAreChargedBeforeTheyLoadTheirValues(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		paused := make(chan struct{})
		r.primary.replicas.afterRead = func() { <-paused }
		var replies []*unsentReply
		for range 30 {
			replies = append(replies, r.serve(2, readPage()))
		}

		usage := r.primary.ReplyUsage()
		if usage.Used < usage.Size/2-rpc.MaxBatchedValue || usage.Used > usage.Size/2 {
			t.Errorf("got %+v, want half of the share reserved", usage)
		}
		close(paused)
		synctest.Wait()
		for _, reply := range replies {
			if !reply.isDone || reply.err != nil {
				t.Errorf("got %+v, want a reply", reply)
			}
			reply.sent()
		}
	})
}

func TestBatchLoadsFewValuesAtOnceBesideTransactions(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		r.primary.replicas.states[0].clearTerm.Store(0) // as after a Prepare
		paused := make(chan struct{})
		var loaded atomic.Int64
		r.primary.replicas.afterRead = func() {
			loaded.Add(1)
			<-paused
		}
		reply := r.serve(2, readPages(readPages().Requests...))

		if n := loaded.Load(); n > readConcurrency {
			t.Errorf("%d values are loaded and not charged, want at most %d", n, readConcurrency)
		}
		close(paused)
		synctest.Wait()
		reply.sent()
	})
}

func TestBatchLoadsFewValuesAtOnceWhileAnotherKeyIsLocked(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		defer r.lock(1, txn.Operation{Op: partition.Op{Kind: partition.OpPut, Key: []byte("other"), Value: []byte("v")}})()
		paused := make(chan struct{})
		var loaded atomic.Int64
		r.primary.replicas.afterRead = func() {
			loaded.Add(1)
			<-paused
		}
		reply := r.serve(2, readPages(readPages().Requests...))

		if n := loaded.Load(); n > readConcurrency {
			t.Errorf("%d values are loaded and not charged, want at most %d", n, readConcurrency)
		}
		close(paused)
		synctest.Wait()
		reply.sent()
	})
}

func TestBatchDoesNotRepeatReadsThatLapsedLeaseRefuses(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		r.isolate(1, true)
		pass(time.Minute)
		var loads atomic.Int32
		r.primary.replicas.afterRead = func() { loads.Add(1) }

		batch := readPages()
		r.serve(2, batch).sent()
		for _, req := range batch.Requests {
			if req.Err == nil || req.Result.Found {
				t.Errorf("got %v (found: %t), want an error and no value", req.Err, req.Result.Found)
			}
		}
		if got := loads.Load(); got > pages {
			t.Errorf("%d reads loaded %d values", pages, got)
		}
	})
}

func TestOnlyFewSingleReadsOfBatchesHoldUnchargedValues(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		const reads = 3 * maxSingleReaders
		r.writeWhileIsolated(t.Context()) // the batch cannot read k at once
		held, resume := r.pauseLoadsAfter(reads)

		reply := r.serve(2, &rpc.Batch{Requests: readsOf("k", reads)})
		if got := held(); got != maxSingleReaders {
			t.Errorf("%d single reads hold a value, want %d", got, maxSingleReaders)
		}
		resume()
		pass(time.Minute)
		reply.sent()
	})
}

// pauseLoadsAfter lets the primary load some values, and then keeps each further one until resume. held counts those.
func (r *replyTest) pauseLoadsAfter(free int32) (held func() int32, resume func()) {
	var loads atomic.Int32
	paused := make(chan struct{})
	r.primary.replicas.afterRead = func() {
		if loads.Add(1) > free {
			<-paused
		}
	}
	return func() int32 { return loads.Load() - free }, func() { close(paused) }
}

func TestOnlyFewRetriesOfLocalBatchHoldUnchargedValues(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		const reads = 3 * maxSingleReaders
		r.isolate(1, true)
		pass(time.Minute)
		held, resume := r.pauseLoadsAfter(reads)

		go r.primary.router.Batch(t.Context(), readsOf("k", reads))
		pass(time.Second)
		if got := held(); got != maxSingleReaders {
			t.Errorf("%d retries hold a value, want %d", got, maxSingleReaders)
		}
		resume()
		pass(time.Minute)
	})
}

func TestSingleReadLeavesItsQueueWhenCallerStopsWaiting(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		const queued = 5
		_, resume := r.pauseLoadsAfter(0)
		ctx, cancel := context.WithCancel(t.Context())
		var rejected atomic.Int32
		for range maxSingleReaders + queued {
			go func() {
				read := &rpc.Read{Key: pageKey(0), MaxBytes: rpc.MaxBatchedValue, IsOfBatch: true}
				if errors.Is(r.primary.Execute(rpc.NewCaller(ctx), read), partition.ErrUnavailable) {
					rejected.Add(1)
				}
				read.Result.Close()
			}()
		}
		synctest.Wait()

		cancel()
		synctest.Wait()
		if got := rejected.Load(); got != queued {
			t.Errorf("%d reads have failed while the disk hangs, want the %d that were queued", got, queued)
		}
		resume()
		synctest.Wait()
	})
}

func TestOnlyFewSlowReadsOfPollHoldValues(t *testing.T) {
	withPages(t, func(t *testing.T, r *replyTest) {
		const reads = 3 * maxSingleReaders
		r.isolate(1, true)
		pass(time.Minute)
		held, resume := r.pauseLoadsAfter(0)

		values := &valueReader{executor: r.primary.executor, caller: rpc.NewCaller(t.Context()), routes: r.primary.router.Routes()}
		for range reads {
			values.startSlowRead(new(rpc.Part), partition.LogRecord{Key: pageKey(0)})
		}
		synctest.Wait()
		if got := held(); got != maxSingleReaders {
			t.Errorf("%d slow reads hold a value, want %d", got, maxSingleReaders)
		}
		resume()
		values.finish()
	})
}

func readsOf(key string, count int) (reads []*partition.Request) {
	for range count {
		reads = append(reads, &partition.Request{Read: true, Op: partition.Op{Key: []byte(key)}})
	}
	return reads
}
