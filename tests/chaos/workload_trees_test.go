package chaos

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"pipelinedht/tests/harness"
)

func TestListingThatDiffersFromModelIsViolation(t *testing.T) {
	model := &tree{keys: map[string]bool{"a": true, "a/b": true, "a/c": true, "b/a": true}}
	for _, c := range []struct{ query, right, wrong string }{
		{"prefix=a/", "a/b a/c", "a/b"},
		{"prefix=a&after=a/b", "a/c", "a/b a/c"},
		{"delimiter=/", "a a/ b/", "a a/ b/ c/"},
		{"prefix=a&count", "3", "4"},
	} {
		query, _ := url.ParseQuery(c.query)
		for want, body := range []string{c.right, c.wrong} {
			node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, body) }))
			var listings treeListings
			listings.compare(t.Context(), harness.NewClient(node.Listener.Addr().String()), model, query)
			node.Close()
			if violations, _ := listings.check(); len(violations) != want || listings.checked != 1 {
				t.Errorf("%q for %s: got the violations %q, want %d", body, c.query, violations, want)
			}
		}
	}
}
