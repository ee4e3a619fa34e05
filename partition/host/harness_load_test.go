package host

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"pipelinedht/partition"
)

// load runs clients that read and write a few keys through all running nodes, and records their history.
type load struct {
	w     *world
	stop  chan struct{}
	wg    sync.WaitGroup
	start time.Time

	mu      sync.Mutex
	ops     []porcupine.Operation
	done    int
	unknown int
	failed  []error // errors of operations that certainly had no effect
}

const (
	loadKeys    = 12
	loadClients = 6
)

type kind uint8

const (
	get kind = iota
	put
	del
	add // adds 1 to a key that is otherwise only read
)

// clientOp is a client's operation on one key. The value "" means no value.
type clientOp struct {
	key   string
	kind  kind
	value string
}

// startLoad starts clients, which use whichever nodes are running.
func (w *world) startLoad(seed uint64) *load {
	l := &load{w: w, stop: make(chan struct{}), start: time.Now()}
	for c := range loadClients {
		r := rand.New(rand.NewPCG(seed, uint64(c)))
		l.wg.Go(func() { l.client(c, r) })
	}
	l.wg.Go(func() { l.lister(loadClients, rand.New(rand.NewPCG(seed, loadClients))) })
	return l
}

// lister repeatedly lists all keys, page by page. Each page is recorded as a get of every key in its range, including
// absent keys.
func (l *load) lister(c int, r *rand.Rand) {
	pages := partition.Listing{Prefix: []byte("key"), Values: true, Bytes: 1 << 20}
	for {
		select {
		case <-l.stop:
			return
		default:
		}
		if h := l.w.pick(r); h != nil {
			pages.Limit = 1 + r.IntN(loadKeys)
			call := time.Now()
			page, err := h.List(context.Background(), pages)
			l.recordPage(c, pages.After, page, observed{call: call, ret: time.Now(), err: err})
			if err == nil { // after an error, retry the same page
				pages.After = page.Next
			}
		}
		time.Sleep(time.Duration(r.IntN(40)) * time.Millisecond)
	}
}

func (l *load) recordPage(c int, after []byte, page partition.Page, o observed) {
	values, last := make(map[string]string), string(after)
	for _, item := range page.Items {
		if key := string(item.Key); key <= last || page.Next != nil && key > string(page.Next) {
			l.w.t.Errorf("a page from %q to %q has %q after %q", after, page.Next, key, last)
		}
		last = string(item.Key)
		values[last] = string(item.Record.Value)
	}
	for i := range loadKeys {
		key := fmt.Sprint("key", i)
		if key > string(after) && (page.Next == nil || key <= string(page.Next)) {
			o.value = values[key]
			l.record(c, clientOp{key: key}, o)
		}
	}
}

func (l *load) client(c int, r *rand.Rand) {
	for i := 0; ; i++ {
		select {
		case <-l.stop:
			return
		default:
		}

		ops := make([]clientOp, 1+max(0, r.IntN(10)-6)) // several operations are sent as a batch
		for n, key := range r.Perm(loadKeys)[:len(ops)] {
			ops[n].key = fmt.Sprint("key", key)
			switch kind := r.IntN(10); {
			case kind < 5:
				ops[n].kind, ops[n].value = put, fmt.Sprintf("%d.%d.%d", c, i, n)
			case kind < 6:
				ops[n].kind = del
			case kind < 7:
				ops[n].key, ops[n].kind = fmt.Sprint("counter", key), add
			case kind < 8:
				ops[n].key = fmt.Sprint("counter", key)
			}
		}

		switch h := l.w.pick(r); {
		case h == nil:
		case len(ops) == 1:
			l.record(c, ops[0], l.run(h, ops[0]))
		default:
			for n, o := range l.runBatch(h, ops) {
				l.record(c, ops[n], o)
			}
		}
		time.Sleep(time.Duration(r.IntN(40)) * time.Millisecond)
	}
}

// observed is the result of an operation.
type observed struct {
	call, ret time.Time
	value     string // result of a get or an add
	existed   bool   // result of a del
	err       error
}

func (l *load) run(n *node, s clientOp) (o observed) {
	ctx := context.Background()
	o.call = time.Now()
	switch s.kind {
	case get:
		res, err := n.Get(ctx, []byte(s.key), 64<<10)
		o.value, o.err = string(res.Record.Value), err
		res.Close()
	case put:
		_, _, o.err = n.Write(ctx, partition.Op{Kind: partition.OpPut, Key: []byte(s.key), Value: []byte(s.value)})
	case del:
		var out partition.Outcome
		out, _, o.err = n.Write(ctx, partition.Op{Kind: partition.OpDelete, Key: []byte(s.key)})
		o.existed = out.Existed
	case add:
		var out partition.Outcome
		out, _, o.err = n.Write(ctx, addTo(s.key, 1))
		o.value = counterValue(out.Sum)
	}
	o.ret = time.Now()
	return o
}

// runBatch executes operations in one batch.
func (l *load) runBatch(n *node, ops []clientOp) []observed {
	requests := make([]*partition.Request, len(ops))
	for i, s := range ops {
		kind := map[kind]partition.OpKind{put: partition.OpPut, del: partition.OpDelete}[s.kind]
		requests[i] = &partition.Request{Read: s.kind == get, Op: partition.Op{Kind: kind, Key: []byte(s.key), Value: []byte(s.value)}}
		if s.kind == add {
			requests[i].Op = addTo(s.key, 1)
		}
	}
	call := time.Now()
	n.Batch(context.Background(), requests)
	seen := make([]observed, len(ops))
	for i, q := range requests {
		seen[i] = observed{call: call, ret: time.Now(), value: string(q.Result.Record.Value), existed: q.Outcome.Existed, err: q.Err}
		if ops[i].kind == add {
			seen[i].value = counterValue(q.Outcome.Sum)
		}
		q.Result.Close()
	}
	return seen
}

func (l *load) record(c int, s clientOp, o observed) {
	l.mu.Lock()
	defer l.mu.Unlock()
	ret := int64(o.ret.Sub(l.start))
	switch {
	case o.err == nil:
		l.done++
	case errors.Is(o.err, partition.ErrUnknown):
		l.unknown++
		ret = math.MaxInt64
	default:
		l.failed = append(l.failed, fmt.Errorf("%v after %v: %w", s, o.ret.Sub(o.call), o.err))
		return
	}
	l.ops = append(l.ops, porcupine.Operation{
		ClientId: c, Input: s, Output: o, Call: int64(o.call.Sub(l.start)), Return: ret,
	})
}

// counterValue returns the stored form of a counter with the value n.
func counterValue(n int64) string {
	return string(partition.Content{Bytes: strconv.AppendInt(nil, n, 10)}.Value())
}

// register is the model of one key.
var register = porcupine.Model{
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		byKey := make(map[string][]porcupine.Operation)
		for _, op := range history {
			key := op.Input.(clientOp).key
			byKey[key] = append(byKey[key], op)
		}
		var parts [][]porcupine.Operation
		for _, ops := range byKey {
			parts = append(parts, ops)
		}
		return parts
	},
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		s, o := input.(clientOp), output.(observed)
		switch s.kind {
		case put:
			return true, s.value
		case del:
			return o.err != nil || o.existed == (state != ""), ""
		case add:
			var number int64
			if state != "" {
				c, _ := partition.ContentOf([]byte(state.(string)))
				number, _ = c.Number()
			}
			return o.err != nil || o.value == counterValue(number+1), counterValue(number + 1)
		}
		return o.value == state, state
	},
	DescribeOperation: func(input, output any) string { return fmt.Sprintf("%v -> %v", input, output) },
}

// finish stops the load, and checks that its history is linearizable.
func (l *load) finish() {
	t := l.w.t
	t.Helper()
	close(l.stop)
	l.wg.Wait()
	t.Logf("%d operations, %d unknown, %d not done", l.done, l.unknown, len(l.failed))
	if l.done == 0 {
		t.Error("no operation succeeded")
	}
	if !porcupine.CheckOperations(register, l.ops) {
		t.Error("the history is not linearizable")
	}
}

// finishWithoutFailures is finish, and also requires that every operation has succeeded.
func (l *load) finishWithoutFailures() {
	l.w.t.Helper()
	l.finish()
	for i, err := range l.failed {
		if i == 5 {
			break
		}
		l.w.t.Errorf("operation failed: %v", err)
	}
	if l.unknown > 0 {
		l.w.t.Errorf("%d operations have no known outcome", l.unknown)
	}
}
