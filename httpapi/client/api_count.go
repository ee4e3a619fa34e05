package client

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
)

// Count returns how many keys start with prefix. The primaries count them, so no keys are transferred. The count is
// not a snapshot, but a key that exists throughout is counted exactly once.
func (c *Client) Count(ctx context.Context, prefix string) (_ int64, err error) {
	s := c.session()
	defer s.beginCall(ctx, Call{Operation: "count", Prefix: prefix}).end(&err)

	count := call{method: http.MethodGet, path: "/db", query: "count&prefix=" + url.QueryEscape(prefix)}
	body, _, err := s.fetch(ctx, count)
	if err != nil {
		return 0, err
	}

	digits, complete := bytes.CutSuffix(body, []byte("\n"))
	keys, err := strconv.ParseInt(string(bytes.TrimSpace(digits)), 10, 64)
	if err != nil || !complete {
		return 0, count.fail(fmt.Errorf("cannot read the count: %.40q is not a number on a line", bytes.TrimSpace(body)), false)
	}
	return keys, nil
}
