package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"pipelinedht/httpapi/client/private"
	"pipelinedht/httpapi/errcode"
)

var (
	errEmptyPrefix    = errors.New("the prefix is empty, and would match every key: to delete them all, run dht del --all")
	errNoPrefixDelete = errors.New("a delete by prefix needs release 0.32.0 or later on every node, and any proxy must pass on DELETE /db")
	errDeleteStalled  = errors.New("the delete has made no progress for a minute: check dht status")
)

// DeletePrefix deletes all keys that start with prefix. The prefix must not be empty, and the Client needs permission to
// read and write it.
//
// The result is a lower bound of the number of deleted keys, even if it is 0: the keys of a response that was lost, between
// nodes or on its way to the Client, are deleted but not counted. If progress is not nil, it receives the count so far,
// about once a second.
//
// The delete is not atomic. When it has succeeded, no key remains that existed unchanged throughout the call. A key that is
// written afterwards stays, even if a frozen node resumes with a request of this call, or of an earlier one that failed. A
// key that is written during the call may stay or go.
//
// After ErrUnknown, some of the keys may be gone, and more may go in the next two minutes. Call DeletePrefix again to finish
// the delete. A delete that has removed no key for a minute also ends in this way. If a node is older than 0.32.0, the error
// has the Code errcode.Unsupported.
func (c *Client) DeletePrefix(ctx context.Context, prefix string, progress func(deleted int64)) (deleted int64, err error) {
	if prefix == "" {
		return 0, &Error{Request: "DELETE /db", Code: errcode.BadRequest, Err: invalidRequest{errEmptyPrefix}}
	}
	return c.session().deleteMany(ctx, prefix, progress)
}

// DeleteAll implements private.Client.
func (c privateClient) DeleteAll(ctx context.Context, progress func(deleted int64)) (deleted int64, err error) {
	return c.session().deleteMany(ctx, "", progress)
}

// EndDeletes implements private.Client.
func (c privateClient) EndDeletes(ctx context.Context, prefix string) error {
	_, err := c.session().firstDeleteStep(ctx, prefix, "end")
	return err
}

// deleteQuery returns the query of one request of a delete by prefix. An empty prefix selects all keys.
func deleteQuery(prefix, cursor string) string {
	selection := "all"
	if prefix != "" {
		selection = "prefix=" + url.QueryEscape(prefix)
	}
	return selection + "&cursor=" + url.QueryEscape(cursor)
}

// firstDeleteStep sends a request that deletes nothing. It is retried like a read, so that a wrong address fails at once.
func (s session) firstDeleteStep(ctx context.Context, prefix, cursor string) (deleteProgress, error) {
	request := call{method: http.MethodDelete, path: "/db", query: deleteQuery(prefix, cursor), readOnly: true}
	step, err := s.deleteStep(ctx, request)
	if isWrongRoute(err) && !hasCode(err, errcode.Forbidden) {
		return step, &Error{Request: request.name(), Code: errcode.Unsupported, Err: errNoPrefixDelete}
	}
	return step, err
}

// deleteMany sends the requests of a delete by prefix.
func (s session) deleteMany(ctx context.Context, prefix string, progress func(int64)) (deleted int64, err error) {
	defer s.beginCall(ctx, Call{Operation: "delete_prefix", Prefix: prefix}).end(&err)

	request := call{method: http.MethodDelete, path: "/db", idempotent: true, policy: anyNode}
	step, err := s.firstDeleteStep(ctx, prefix, "")
	switch {
	case err != nil:
		return 0, err
	case step.Cursor == "":
		return 0, &Error{Request: request.name(), Err: errNoNode}
	}

	// A cursor differs in every response, so only a deleted key shows progress.
	for progressAt := time.Now(); step.Cursor != ""; {
		if time.Since(progressAt) > retryTimeout {
			return deleted, &Error{Request: request.name(), Code: errcode.Unavailable, Unknown: true, Err: errDeleteStalled}
		}

		request.query = deleteQuery(prefix, step.Cursor)
		step, err = s.deleteStep(ctx, request)
		if err != nil {
			failure := copyError(request.name(), err)
			failure.markUnknown("some keys may have been deleted")
			return deleted, failure
		}

		if step.Deleted == 0 {
			continue
		}
		deleted += int64(step.Deleted)
		if progress != nil {
			progress(deleted)
		}
		progressAt = time.Now()
	}
	return deleted, nil
}

// deleteProgress is the response to one request of a delete by prefix.
type deleteProgress struct {
	Deleted int    `json:"deleted"`
	Cursor  string `json:"cursor"` // empty in the last response
}

func (s session) deleteStep(ctx context.Context, request call) (deleteProgress, error) {
	step := deleteProgress{Deleted: -1} // other JSON must not pass for the last response
	r := s.newRetrier(&request)
	r.hedges = r.mayHedge()

	var first firstResult
	var executed atomic.Int32 // the attempts that may have deleted keys
	err := r.run(ctx, func(ctx context.Context, a *attempt) error {
		executed.Add(1)
		err := first.fetch(ctx, a)
		if errors.Is(err, ErrNotDone) {
			executed.Add(-1)
		}
		return err
	})
	if err != nil {
		return step, err
	}

	if executed.Load() > 1 && !request.readOnly {
		private.ReportLostCount(ctx)
	}
	if json.Unmarshal(first.body, &step) != nil || step.Deleted < 0 {
		return step, request.fail(fmt.Errorf("cannot read the response: %w", errNoNode), true)
	}
	return step, nil
}
