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

// Add atomically adds delta to the counter at key, and returns the sum and the new version. A missing key counts
// as 0. If the sum would be out of bounds, nothing changes, and Add returns the current count with ErrCondition.
// The other errors are ErrNotDone and ErrUnknown.
func (c *Client) Add(ctx context.Context, key string, delta int64, options AddOptions) (sum int64, version Version, err error) {
	query := "add=" + strconv.FormatInt(delta, 10)
	if options.Min != nil {
		query += "&min=" + strconv.FormatInt(*options.Min, 10)
	}
	if options.Max != nil {
		query += "&max=" + strconv.FormatInt(*options.Max, 10)
	}
	if options.TTL != 0 {
		query += "&ttl=" + options.TTL.String()
	}
	add := call{method: http.MethodPost, path: keyPath + key, query: query}
	body, h, err := c.fetch(ctx, add)
	var reqErr *Error
	if errors.Is(err, ErrCondition) && errors.As(err, &reqErr) {
		if sum, numberErr := strconv.ParseInt(reqErr.Detail, 10, 64); numberErr == nil {
			reqErr.Detail = fmt.Sprintf("the sum would pass its limit, so the counter stays %d", sum)
			return sum, reqErr.Version, err
		}
	}
	if err != nil {
		return 0, 0, err
	}
	if sum, err = strconv.ParseInt(string(bytes.TrimSpace(body)), 10, 64); err != nil {
		return 0, 0, add.fail(fmt.Errorf("read the sum: %w", err), true)
	}
	return sum, cmp.Or(versionOf(h), noVersion), nil
}
