package harness

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
)

// Record is what a list, a feed or a backup tells of a key.
type Record struct{ Key, Value, ETag string }

// CorruptError says that an answer ended like a complete one, but cannot be complete.
type CorruptError struct{ error }

// List returns all keys with a prefix and their values, in the order of the answer.
func (c *Client) List(prefix string) ([]Record, error) {
	resp, err := c.Do("GET", "/db?values&prefix="+url.QueryEscape(prefix), nil)
	if err != nil {
		return nil, err
	}
	var all []Record
	for line := range strings.Lines(resp.Body) {
		var r Record
		if err := json.Unmarshal([]byte(line), &r); err != nil {
			return nil, CorruptError{fmt.Errorf("the list has ended well with the line %q: %w", abbreviate(line), err)}
		}
		all = append(all, r)
	}
	return all, nil
}
