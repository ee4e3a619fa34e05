package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
)

// Count returns how many keys begin with prefix. The primaries count them, so no keys are sent. A key that exists
// during the whole count is counted exactly once.
func (c *Client) Count(ctx context.Context, prefix string) (int64, error) {
	count := call{method: http.MethodGet, path: "/db", query: "count&prefix=" + url.QueryEscape(prefix)}
	body, _, err := c.fetch(ctx, count)
	if reqErr, ok := errors.AsType[*Error](err); ok && reqErr.Status == http.StatusBadRequest {
		return c.countListed(ctx, prefix)
	}
	if err != nil {
		return 0, err
	}
	digits, complete := bytes.CutSuffix(body, []byte("\n"))
	keys, err := strconv.ParseInt(string(bytes.TrimSpace(digits)), 10, 64)
	if err != nil || !complete {
		return 0, count.fail(fmt.Errorf("read the count: %.40q is not a number on a line", bytes.TrimSpace(body)), false)
	}
	return keys, nil
}

// countListed is Count for a node of an earlier release, which does not know the parameter.
func (c *Client) countListed(ctx context.Context, prefix string) (keys int64, err error) {
	for _, err := range c.List(ctx, Listing{Prefix: prefix}) {
		if err != nil {
			return 0, err
		}
		keys++
	}
	return keys, nil
}
