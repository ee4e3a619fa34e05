package client

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/partition/notify"
)

// After a conflict, Update sleeps for a random time. The upper limit starts at minConflictBackoff, and doubles up to
// maxConflictBackoff.
const minConflictBackoff, maxConflictBackoff = 4 * time.Millisecond, 250 * time.Millisecond

// Update is an optimistic read-modify-write of several keys. It reads the keys, calls f with their values, and executes
// the operations that f returns as one transaction, provided that none of the keys has changed. Otherwise it starts
// again, so f may run several times and should have no side effects. After a minute of conflicts, or when ctx is done,
// Update returns the last *CheckError, if there was one.
//
// List every key that f reads, or Update fails with ErrNotDone. After ErrUnknown, calling Update again could apply the
// change twice.
//
// If f returns just one put, of the only listed key, Update sends a conditional Put, so the value may be as large as any.
// Otherwise the limits of [Client.Atomic] apply.
//
// Operations on the keys that were read must not have a condition, because Update sets one. As with Put, a put replaces
// the media type, and also the TTL unless it has KeepTTL. Operations on other keys are sent unchanged.
//
// The values passed to f may have been read at different moments. So Update returns an error from f only after
// verifying that the values were consistent.
func (c *Client) Update(ctx context.Context, keys []string, f func(values *Values) ([]Op, error)) error {
	if err := checkUpdate(ctx); err != nil {
		return err
	}

	held := updateTurn{turns: &c.cluster.updates}
	defer held.end()

	var changes []Op
	var isSlow bool // the last call of f took longer than a turn lasts
	maxBackoff := maxConflictBackoff
	try := func(mayDefer bool) (conflict bool, err error) {
		start := time.Now()
		conflict, err = c.tryUpdate(ctx, keys, func(values *Values) (_ []Op, err error) {
			called := time.Now()
			changes, err = f(values)
			isSlow = time.Since(called) >= maxConflictBackoff
			if err == nil && mayDefer && !isSlow {
				err = held.turns.deferIfContended(keys, changes)
			}
			return changes, err
		})

		maxBackoff = maxConflictBackoff
		if held.hasWaiters() { // a long pause would hold them all up
			maxBackoff = min(max(2*time.Since(start), minConflictBackoff), maxConflictBackoff)
		}
		return conflict, err
	}

	w := newWaiter(ctx, retryTimeout)
	conflict, err := try(true)
	if !conflict {
		return err
	}

	waitCtx, cancel := context.WithDeadline(ctx, w.since.Add(retryTimeout))
	defer cancel()
	if deferred, ok := err.(deferral); ok {
		_ = held.await(waitCtx, deferred.key, w) // without a turn, the attempt still gives the call an outcome
		conflict, err = try(false)
	}
	for backoff := minConflictBackoff; conflict && notify.Sleep(waitCtx, rand.N(backoff)); backoff = min(2*backoff, maxBackoff) {
		key := contendedKey(err, changes)
		if isSlow && key != "" { // no turn can protect a slow Update, so those queue apart and hold up no others
			key = "slow " + key
		}
		if held.await(waitCtx, key, w) != nil {
			break
		}
		conflict, err = try(false)
	}
	return err
}

// contendedKey returns the key that caused a conflict if the Update also writes that key, and otherwise "". Updates that
// only read a key do not conflict with each other.
func contendedKey(conflict error, changes []Op) string {
	failed, ok := errors.AsType[*CheckError](conflict)
	if ok && slices.ContainsFunc(changes, func(o Op) bool { return o.Key == failed.Key && modifies(o) }) {
		return failed.Key
	}
	return ""
}

func modifies(o Op) bool { return o.Op != "check" && o.Op != "get" }

// tryUpdate makes one attempt, and reports whether it has failed because a key was changed or f returned a deferral.
func (c *Client) tryUpdate(ctx context.Context, keys []string, f func(*Values) ([]Op, error)) (conflict bool, err error) {
	read, err := c.readAll(ctx, keys)
	if err != nil {
		return false, err
	}

	values := &Values{read: read}
	changes, err := f(values)
	if key := values.unlisted.Load(); key != nil {
		return false, badArgument("Update", "the function has read the key %.200q, which is not in the list of keys: add it", *key)
	}
	if _, ok := err.(deferral); ok {
		return true, err
	}
	if err == nil {
		if err := checkChanges(changes, read); err != nil {
			return false, err
		}

		if len(read) == 1 && len(changes) == 1 && changes[0].Key == keys[0] && fitsPut(&changes[0]) {
			err = c.putIfUnchanged(ctx, &changes[0], read[keys[0]])
			return errors.Is(err, ErrCondition), err
		}

		_, err = c.Atomic(ctx, read.guard(changes))
		failed, ok := errors.AsType[*CheckError](err)
		if !ok {
			return false, err
		}
		if value, wasRead := read[failed.Key]; wasRead && value.Version != failed.Version {
			return true, err
		}
	}

	// f returned an error, or one of its own bounds or conditions failed. Report that only if f saw a consistent state.
	_, checkErr := c.Atomic(ctx, read.guard(nil))
	return errors.Is(checkErr, ErrCondition), cmp.Or(checkErr, err)
}

// fitsPut reports whether o is a valid put that Client.Put would store in the same way. A node does not store the media
// type of a form if it comes in a header.
func fitsPut(o *Op) bool {
	isForm := strings.HasPrefix(o.Type, "application/x-www-form-urlencoded") || strings.HasPrefix(o.Type, "multipart/form-data")
	return cmp.Or(o.Op, "put") == "put" && o.Value != nil && cmp.Or(o.By, o.Min, o.Max) == nil && !isForm
}

// putIfUnchanged executes put unless the key no longer has the value old. Like a transaction, it then returns a
// *CheckError.
func (c *Client) putIfUnchanged(ctx context.Context, put *Op, old Value) error {
	_, err := c.Put(ctx, put.Key, put.Value, PutOptions{Condition: old.IfUnchanged(), MediaType: put.Type, TTL: put.TTL, KeepTTL: put.KeepTTL})
	if failed, ok := errors.AsType[*Error](err); ok && failed.Is(ErrCondition) {
		failed.Line = 1
		return &CheckError{Line: 1, Key: put.Key, Version: failed.Version, err: failed}
	}
	return err
}

// Values holds the values that [Client.Update] has read for one call of its function.
type Values struct {
	read     readSet
	unlisted atomic.Pointer[string] // the first key that Get was asked for, but that Update has not read
}

// Get returns the value of a listed key. For any other key it returns the zero Value, and Update fails without writing.
func (v *Values) Get(key string) Value {
	value, isListed := v.read[key]
	if !isListed {
		v.unlisted.CompareAndSwap(nil, new(key))
	}
	return value
}

// All yields every listed key with its value, including the missing keys, in no particular order.
func (v *Values) All() iter.Seq2[string, Value] { return maps.All(v.read) }

// readSet is the values that an attempt of Update has read.
type readSet map[string]Value

// readAll reads the keys in one non-atomic batch.
func (c *Client) readAll(ctx context.Context, keys []string) (_ readSet, err error) {
	read := make(readSet)
	if len(keys) == 0 {
		return read, nil
	}

	s := c.session()
	defer s.beginCall(ctx, Call{Operation: "batch"}).end(&err)

	gets := make([]record.Operation, len(keys))
	for i, key := range keys {
		gets[i] = OpGet(key)
	}

	batch := linesCall(gets)
	batch.isFewGets = len(keys) <= maxMuxGets
	batch.parseOutcome = func(body []byte) error {
		answers, err := parseAnswers(body, gets)
		if err != nil {
			return batch.fail(err, false)
		}

		for _, a := range answers {
			read[a.Key] = Value{}
			if !a.Missing {
				read[a.Key] = valueOf(a.Record)
			}
		}
		return batch.failedOperation(answers)
	}

	_, _, err = s.fetch(ctx, batch)
	return read, err
}

// guard returns changes as a transaction that fails if any value of the set is no longer current.
func (read readSet) guard(changes []record.Operation) []record.Operation {
	all := slices.Clone(changes)
	for _, key := range slices.Sorted(maps.Keys(read)) {
		i := slices.IndexFunc(all, func(o record.Operation) bool { return o.Key == key })
		if i < 0 {
			i = len(all)
			all = append(all, record.Operation{Op: "check", Key: key})
		}
		all[i].IfMatch, all[i].IfNoneMatch = read[key].IfUnchanged().batchFields()
	}
	return all
}
