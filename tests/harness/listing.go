package harness

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strconv"
	"strings"
)

// Record is one key in a listing, a watch or a backup.
type Record struct{ Key, Value, ETag string }

// CorruptError reports a listing, backup or transaction that appeared to succeed, but cannot be parsed.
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

// Count returns the number of keys with a prefix.
func (c *Client) Count(prefix string) (int, error) {
	resp, err := c.Do("GET", "/db?count&prefix="+url.QueryEscape(prefix), nil)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(resp.Body))
}
