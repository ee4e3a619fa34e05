package client

import (
	"context"
	"errors"
	"net/http"
	"time"

	"pipelinedht/partition/notify"
)

// longPollTimeout is how long one long poll lasts. Many proxies cut a request off after a minute.
const longPollTimeout = 50 * time.Second

// Wait blocks until key no longer has the given version, and returns its value; Value.Found is false if the key was
// deleted. With version 0 it blocks until the key exists. It repeats its long poll until ctx is done.
func (c *Client) Wait(ctx context.Context, key string, version Version) (_ Value, err error) {
	s := c.session()
	defer s.beginCall(ctx, Call{Operation: "wait", Key: key}).end(&err)
	return s.wait(ctx, key, version)
}

func (s session) wait(ctx context.Context, key string, version Version) (Value, error) {
	for {
		header := make(http.Header)
		if version != 0 {
			header.Set("If-None-Match", version.tag())
		}

		start := time.Now()
		value, err := s.get(ctx, key, header, longPollTimeout)
		var reqErr *Error
		unchanged := errors.As(err, &reqErr) && (reqErr.Status == http.StatusNotModified || (reqErr.fromProxy && time.Since(start) >= retryInterval))
		if !unchanged && (err != nil || value.Found || version != 0) {
			return value, err
		}

		// A proxy that does not support long polls may respond at once.
		if time.Since(start) < retryInterval && !notify.Sleep(ctx, retryInterval) {
			return Value{}, &Error{Request: "GET " + KeyPath(key), Err: context.Cause(ctx)}
		}
	}
}
