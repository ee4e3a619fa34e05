package tools

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
	"pipelinedht/partition/lincheck"
	"pipelinedht/partition/notify"
)

// The number of lists is small, so that the clients' transactions conflict.
const (
	verifyLists      = 6
	verifyTxnClients = 4
)

// txnVerification checks transactions for dht verify, using a list-append workload.
type txnVerification struct {
	lists  *lincheck.Lists
	keyTTL time.Duration

	mu      sync.Mutex
	counts  lincheck.TxnCounts
	lastErr error
}

// run runs the transaction clients until ctx is done. They start once the cluster supports transactions, which may be
// after an upgrade during the run.
func (v *txnVerification) run(ctx context.Context, randomNode func() verifiedNode) {
	for !v.probe(ctx, randomNode()) {
		if !notify.Sleep(ctx, maxVerifyThinkTime) {
			return
		}
	}

	through := func(node verifiedNode) lincheck.Executor {
		return func(t *lincheck.Txn) { v.count(t, v.execute(context.WithoutCancel(ctx), node, t)) }
	}
	throughAny := func(t *lincheck.Txn) { through(randomNode())(t) }

	var clients sync.WaitGroup
	repeat := func(step func(*rand.Rand)) {
		clients.Go(func() {
			rng := rand.New(rand.NewPCG(rand.Uint64(), 0))
			for more := true; more; more = notify.Sleep(ctx, rand.N(maxVerifyThinkTime)) {
				step(rng)
			}
		})
	}
	for range verifyTxnClients {
		repeat(func(rng *rand.Rand) { v.lists.Step(rng, throughAny) })
	}
	repeat(func(rng *rand.Rand) { v.lists.Rush(rng, through(randomNode())) }) // a hot key takes another path to its commit
	clients.Wait()

	v.lists.Execute(lincheck.ReadAll(v.lists.Keys()...), throughAny) // a final read checks that the last writes were atomic
}

// count adds the outcome of a transaction to the totals.
func (v *txnVerification) count(t *lincheck.Txn, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.counts.Count(t)
	if err != nil && !t.Plain {
		v.lastErr = err
	}
}

// probe reports whether a read-only transaction succeeds on the node.
func (v *txnVerification) probe(ctx context.Context, node verifiedNode) bool {
	err := v.execute(context.WithoutCancel(ctx), node, lincheck.ReadAll(v.lists.Keys()...))
	v.mu.Lock()
	defer v.mu.Unlock()
	v.lastErr = err
	return err == nil
}

// execute sends a transaction to a node, and records its outcome in t. A failed condition is not an error.
func (v *txnVerification) execute(ctx context.Context, node verifiedNode, t *lincheck.Txn) (err error) {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()

	var answers []record.Answer
	t.Node = node.name
	if t.Plain { // outside transactions, the workload only reads
		var value client.Value
		value, err = node.Get(ctx, t.Ops[0].Key)
		answers = []record.Answer{{Value: value.Bytes, Version: uint64(value.Version)}}
	} else {
		answers, err = node.Atomic(ctx, v.operations(t.Ops))
	}

	switch {
	case err == nil:
		t.Status = lincheck.Committed
		for _, a := range answers {
			t.Results = append(t.Results, lincheck.Value{Text: string(a.Value), Tag: versionTag(a.Version)})
		}
	case errors.Is(err, client.ErrCondition):
		t.Status = lincheck.Refused
		err = nil
	case errors.Is(err, client.ErrUnknown):
		t.Status = lincheck.Unknown
	default:
		t.Status = lincheck.Failed
	}
	return err
}

func (v *txnVerification) operations(ops []lincheck.Op) []record.Operation {
	lines := make([]record.Operation, len(ops))
	for i, op := range ops {
		line := record.Operation{Op: "get", Key: op.Key}
		if op.If != nil {
			line.Op = "check"
			line.IfMatch = op.If.Tag
			if op.If.Tag == "" {
				line.IfNoneMatch = "*"
			}
		}
		if op.Kind == lincheck.Write {
			line.Op = "put"
			line.Value = []byte(op.Value)
			line.TTL = v.keyTTL
		}
		lines[i] = line
	}
	return lines
}

// versionTag returns the ETag of a version, or "" for 0.
func versionTag(version uint64) string {
	if version == 0 {
		return ""
	}
	return strconv.Quote(strconv.FormatUint(version, 10))
}

// verdict summarizes the transaction check. anomaly is the checker's result, or nil if it found no violation.
func (v *txnVerification) verdict(anomaly error) string {
	switch {
	case anomaly != nil:
		return "not strictly serializable"
	case v.counts.Committed == 0:
		return "not checked"
	}
	return "strictly serializable"
}

func (v *txnVerification) asJSON(anomaly error) map[string]any {
	c := v.counts
	return map[string]any{"verdict": v.verdict(anomaly), "committed": c.Committed, "refused": c.Refused, "failed": c.Failed, "unknown": c.Unknown}
}

func (v *txnVerification) print(out io.Writer, anomaly error) {
	if anomaly == nil && v.counts.Committed == 0 {
		fmt.Fprintf(out, "transactions were not checked, because none succeeded: %v\n", v.lastErr)
		return
	}
	fmt.Fprintf(out, "transactions on %d more keys are %s: %v\n", verifyLists, v.verdict(anomaly), v.counts)
}
