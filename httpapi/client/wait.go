package client

import (
	"context"
	"errors"
	"net/http"
	"time"
)

// longPollTimeout is how long one request waits if the caller wants to wait longer. Many proxies end a request after
// a minute.
const longPollTimeout = 50 * time.Second

// Wait reads a key as soon as it does not have that version any more. With version 0 it reads the key as soon
// as the key has a value. It repeats its request until ctx ends.
func (c *Client) Wait(ctx context.Context, key string, version Version) (Value, error) {
	for {
		header := make(http.Header)
		if version != 0 {
			header.Set("If-None-Match", version.tag())
		}
		start := time.Now()
		value, err := c.get(ctx, key, header, longPollTimeout)
		var reqErr *Error
		unchanged := errors.As(err, &reqErr) && (reqErr.Status == http.StatusNotModified || reqErr.fromProxy && time.Since(start) >= retryInterval)
		if !unchanged && (err != nil || value.Found || version != 0) {
			return value, err
		}
		// A proxy may have answered, or does not support waiting.
		if time.Since(start) < retryInterval && !sleep(ctx, retryInterval) {
			return Value{}, &Error{Request: "GET " + KeyPath(key), Err: context.Cause(ctx)}
		}
	}
}
