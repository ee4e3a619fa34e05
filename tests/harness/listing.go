package harness

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
)

// Record is one key in a listing, a watch or a backup.
type Record struct{ Key, Value, ETag string }

// CorruptError reports a listing or backup that appeared to succeed, but cannot be parsed.
type CorruptError struct{ error }

// List returns all keys with a prefix and their values, in the order of the response.
func (c *Client) List(prefix string) ([]Record, error) {
	resp, err := c.Do("GET", "/db?values&prefix="+url.QueryEscape(prefix), nil)
	if err != nil {
		return nil, err
	}
	var all []Record
	for line := range strings.Lines(resp.Body) {
		var r Record
		if err := json.Unmarshal([]byte(line), &r); err != nil {
			return nil, CorruptError{fmt.Errorf("the listing appears complete, but has the line %q: %w", abbreviate(line), err)}
		}
		all = append(all, r)
	}
	return all, nil
}
