// Package crowd lets hundreds of callers share one Go client, cancels some of their calls, and records the history.
package crowd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/partition/lincheck"
)

const (
	defaultCallers = 200
	// firstCaller is the first client ID in the history.
	firstCaller = 700_000
	// keysPerRun keeps the calls that overlap at one key few enough for the checker.
	keysPerRun = 40
	// One call in cancelOneIn is cancelled, after 1 us to 2^cancelScales us, so that every stage of a call is hit.
	cancelOneIn  = 6
	cancelScales = 17
)

// Crowd is a workload on registers.
type Crowd struct {
	History    *lincheck.History
	Callers    int           // 0: defaultCallers
	Prefix     string        // of its keys
	Think      time.Duration // a caller's longest pause after a call
	NoCounters bool          // for a release that cannot add

	Done      atomic.Int64          // calls with a result
	Cancelled atomic.Int64          // calls that a cancellation has ended
	failure   atomic.Pointer[error] // of the last call that has failed otherwise

	runs int
}

// Check runs a new Crowd on a healthy node. No call may fail by itself, and the history must be linearizable.
func (c *Crowd) Check(ctx context.Context, seed uint64, calls int, address string) error {
	shared := client.New(address)
	defer shared.Close()
	c.History = lincheck.NewHistory()
	c.Run(ctx, shared, seed, calls)

	failure := c.failure.Load()
	if failure != nil {
		return fmt.Errorf("a call that nobody cancelled has failed: %w", *failure)
	}
	violations, err := c.History.Check()
	if len(violations) > 0 {
		return fmt.Errorf("%d keys are not linearizable, such as %v", len(violations), violations[0])
	}
	return err
}

// Run lets each caller make so many calls, on new keys. It returns early when ctx is done.
func (c *Crowd) Run(ctx context.Context, shared *client.Client, seed uint64, calls int) {
	c.runs++
	var callers sync.WaitGroup
	for id := range cmp.Or(c.Callers, defaultCallers) {
		callers.Go(func() { c.runCaller(ctx, shared, id, rand.New(rand.NewPCG(seed, uint64(id))), calls) })
	}
	callers.Wait()
}

func (c *Crowd) runCaller(ctx context.Context, shared *client.Client, id int, rng *rand.Rand, calls int) {
	key := fmt.Sprintf("%s%d-%d", c.Prefix, c.runs, id%keysPerRun)
	if id%keysPerRun < keysPerRun/8 && !c.NoCounters {
		key += lincheck.Counter
	}

	tag := ""
	for n := 0; n < calls && ctx.Err() == nil; n++ {
		in := lincheck.Random(rng, key, tag, fmt.Sprintf("%d of caller %d", n, id))
		in.Wait = 0
		isBlindRenewal := in.Kind == lincheck.Renew && in.Tag == "" // the client does not say which version it renews
		if in.Kind == lincheck.Read || isBlindRenewal {
			in = lincheck.Input{Kind: lincheck.Read, Key: key}
		}
		tag = c.call(ctx, shared, id, rng, in).Tag

		select {
		case <-time.After(time.Duration(rng.Int64N(int64(c.Think) + 1))):
		case <-ctx.Done():
		}
	}
}

// call records a call, unless the client says that it has had no effect. If that is wrong, a read will show it.
func (c *Crowd) call(ctx context.Context, shared *client.Client, id int, rng *rand.Rand, in lincheck.Input) lincheck.Output {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if rng.IntN(cancelOneIn) == 0 {
		defer time.AfterFunc(time.Microsecond<<rng.IntN(cancelScales), cancel).Stop()
	}

	called := c.History.Now()
	out, err := execute(ctx, shared, in)
	switch {
	case err == nil:
		c.Done.Add(1)
	case ctx.Err() != nil:
		c.Cancelled.Add(1)
	default:
		c.failure.Store(&err)
	}

	if !errors.Is(err, client.ErrNotDone) {
		c.History.Record(firstCaller+id, in, out, called)
	}
	return out
}

func execute(ctx context.Context, c *client.Client, in lincheck.Input) (out lincheck.Output, err error) {
	known, _ := strconv.ParseUint(strings.Trim(in.Tag, `"`), 10, 64)
	condition := client.Condition{IfAbsent: in.Kind == lincheck.Create, IfVersion: client.Version(known)}

	var version client.Version
	switch in.Kind.Unconditional() {
	case lincheck.Read:
		var value client.Value
		value, err = c.Get(ctx, in.Key)
		out = lincheck.Output{Found: value.Found, Value: string(value.Bytes)}
		version = value.Version
	case lincheck.Write:
		version, err = c.Put(ctx, in.Key, []byte(in.Value), client.PutOptions{Condition: condition, TTL: in.TTL})
	case lincheck.Remove:
		out.Found, err = c.Delete(ctx, in.Key, condition)
	case lincheck.Renew:
		err = c.Renew(ctx, in.Key, in.TTL, condition)
		version = condition.IfVersion
	case lincheck.Add:
		var sum int64
		sum, version, err = c.Add(ctx, in.Key, in.By, client.AddOptions{})
		out.Value = strconv.FormatInt(sum, 10)
	}

	refusal, ok := errors.AsType[*client.Error](err)
	switch {
	case ok && refusal.Is(client.ErrCondition):
		out = lincheck.Output{Refused: true}
		version = refusal.Version
	case err != nil:
		return lincheck.Output{Unknown: true}, err
	}

	if version != 0 {
		out.Tag = fmt.Sprintf(`"%d"`, version)
	}
	return out, nil
}
