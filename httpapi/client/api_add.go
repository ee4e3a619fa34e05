package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"
)

// AddOptions configures Add. The zero value is an unbounded counter that never expires.
type AddOptions struct {
	Min, Max *int64        // bounds of the sum; nil for none
	TTL      time.Duration // applies only if Add creates the key; 0 means no expiry
}

// Counter is the result of Increment.
type Counter struct {
	Sum     int64
	Version Version
	// TTL is the time until the counter expires, in whole seconds. It is 0 if the counter never expires.
	TTL time.Duration
}

// Add atomically adds delta to the counter at key, and returns the sum and the new version. A missing key counts
// as 0. If the sum would be out of bounds, nothing changes, and Add returns the current count with ErrCondition.
// The other errors are ErrNotDone and ErrUnknown.
func (c *Client) Add(ctx context.Context, key string, delta int64, options AddOptions) (sum int64, version Version, err error) {
	counter, err := c.Increment(ctx, key, delta, options)
	return counter.Sum, counter.Version, err
}

// Increment is like Add, but also returns the counter's TTL, even when it fails with ErrCondition. For a rate limiter,
// the TTL is the time until the current window ends.
func (c *Client) Increment(ctx context.Context, key string, delta int64, options AddOptions) (_ Counter, err error) {
	s := c.session()
	defer s.beginCall(ctx, Call{Operation: "add", Key: key}).end(&err)

	query := "add=" + strconv.FormatInt(delta, 10)
	if options.Min != nil {
		query += "&min=" + strconv.FormatInt(*options.Min, 10)
	}
	if options.Max != nil {
		query += "&max=" + strconv.FormatInt(*options.Max, 10)
	}
	if options.TTL != 0 {
		query += "&ttl=" + ttlText(options.TTL)
	}

	add := call{method: http.MethodPost, path: keyPath + key, query: query}
	var sum int64
	add.parseOutcome = func(body []byte) (err error) {
		if sum, err = strconv.ParseInt(string(bytes.TrimSpace(body)), 10, 64); err != nil {
			return add.fail(fmt.Errorf("cannot read the sum: %w", err), true)
		}
		return nil
	}

	_, h, err := s.fetchIdempotently(ctx, add)
	var reqErr *Error
	if errors.Is(err, ErrCondition) && errors.As(err, &reqErr) {
		if sum, numberErr := strconv.ParseInt(reqErr.Detail, 10, 64); numberErr == nil {
			reqErr.Counter = sum
			reqErr.Detail = fmt.Sprintf("the sum would pass its limit, so the counter stays %d", sum)
			return Counter{sum, reqErr.Version, reqErr.TTL}, err
		}
	}

	if err != nil {
		return Counter{}, err
	}
	return Counter{sum, cmp.Or(versionOf(h), noVersion), ttlOf(h)}, nil
}
