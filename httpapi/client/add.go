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

// AddOptions are the options of an Add. The zero AddOptions are for a plain counter.
type AddOptions struct {
	Min, Max *int64        // limits of the sum; nil: none
	TTL      time.Duration // time to live if the key has no value yet; 0 means for ever
}

// Add adds to the number that a key has, and returns the sum. A key without a value counts as 0. If the sum
// would be beyond a limit, nothing changes. Then you get ErrCondition, and the number as it is. Other errors:
// ErrNotDone, ErrUnknown.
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
