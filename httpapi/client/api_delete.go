package client

import (
	"context"
	"errors"
	"net/http"
	"time"

	"pipelinedht/httpapi/record"
)

// Proxies such as nginx retry a PUT or DELETE if a node breaks the connection. The retry could undo another client's
// write, or report a failed condition although the first attempt took effect. These proxies do not retry a POST, so the
// Client sends a put as a POST, and a delete as a batch of one operation. Batches do not
// support idempotency keys, so a delete with an idempotency key is sent as a DELETE, which is then safe to retry.

// Delete removes a key if condition holds, and reports whether the key existed. A missing key is not an error. The
// errors are ErrCondition, ErrNotDone and ErrUnknown.
func (c *Client) Delete(ctx context.Context, key string, condition Condition) (existed bool, err error) {
	return c.session().delete(ctx, key, condition)
}

func (s session) delete(ctx context.Context, key string, condition Condition) (existed bool, err error) {
	defer s.beginCall(ctx, Call{Operation: "delete", Key: key}).end(&err)

	if _, given := idempotencyKeyOf(ctx); given {
		return s.deleteByMethod(ctx, key, condition)
	}

	if err := s.awaitCluster(ctx); err != nil {
		return false, err
	}

	first, second := s.deleteByPost, s.deleteByMethod
	if s.needsIdempotencyKey(ctx, condition) && condition.Wait < time.Second {
		l, err := s.level(ctx, &call{method: http.MethodDelete, path: keyPath + key})
		if err != nil {
			return false, err
		}
		if l.isKnown() {
			first, second = second, first
		}
	}

	if existed, err = first(ctx, key, condition); isWrongRoute(err) {
		return second(ctx, key, condition)
	}
	return existed, err
}

func (s session) deleteByMethod(ctx context.Context, key string, condition Condition) (existed bool, err error) {
	h, err := s.write(ctx, call{method: http.MethodDelete, path: keyPath + key, header: condition.header(), wait: condition.Wait}, condition)
	if err != nil {
		return false, err
	}
	return h.Get("DHT-Found") != "false", nil
}

// isWrongRoute reports whether one form of a delete was rejected where the other may work: a proxy
// forwards only some paths or methods, or the token has no read permission.
func isWrongRoute(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && !e.Unknown && (e.Status/100 == 3 || (e.Status >= http.StatusForbidden && e.Status <= http.StatusMethodNotAllowed))
}

// deleteByPost deletes a key once its condition holds. A batch cannot wait, so Condition.Wait is done by long polls.
func (s session) deleteByPost(ctx context.Context, key string, condition Condition) (existed bool, err error) {
	deadline := time.Now().Add(condition.Wait.Truncate(time.Second))
	for {
		existed, err = s.deleteNow(ctx, key, condition)
		reqErr, ok := errors.AsType[*Error](err)
		if !ok || !reqErr.Is(ErrCondition) || !condition.canWait() || !time.Now().Before(deadline) {
			return existed, err
		}

		// The condition has failed, so wait for the key to change before the next attempt.
		waitCtx, cancel := context.WithDeadline(ctx, deadline)
		_, err = s.wait(waitCtx, key, reqErr.Version)
		timedOut := waitCtx.Err() != nil && ctx.Err() == nil
		cancel()
		if err != nil && !timedOut {
			return false, err
		}
	}
}

// deleteNow sends the delete as a batch of one operation, without waiting for the condition.
func (s session) deleteNow(ctx context.Context, key string, condition Condition) (existed bool, err error) {
	o := record.Operation{Op: "delete", Key: key}
	o.IfMatch, o.IfNoneMatch = condition.batchFields()
	batch := linesCall([]record.Operation{o})
	batch.deleteKey = key

	batch.parseOutcome = func(body []byte) error {
		a, err := record.ParseAnswer(body)
		switch {
		case err != nil:
			return batch.fail(errNoNode, true)
		case a.Status == http.StatusOK || a.Missing:
			existed = !a.Missing
			return nil
		}

		failure := operationError(batch.name(), &a)
		if isUnknownStatus(a.Status) {
			failure.markUnknown("")
		}
		return failure
	}

	_, _, err = s.fetch(ctx, batch)
	return existed, err
}
