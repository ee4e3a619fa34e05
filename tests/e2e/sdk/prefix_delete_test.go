//go:build e2e

package sdk_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// The driver's call returns the result, and the last number that progress got.
func TestSDKDeletesOnlyKeysWithPrefix(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	dst := target{Nodes: []string{n.Address()}}
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		prefix := d.language + "/a+b &é*"
		puts := []args{{"op": "put", "key": d.language + "/a b"}, {"op": "put", "key": d.language + "/a+b &é+"}}
		for i := range 2500 {
			puts = append(puts, args{"op": "put", "key": fmt.Sprint(prefix, i)})
		}
		if _, end := d.do(t, dst, "batch", args{"operations": puts}); end != "" {
			t.Fatal(end)
		}

		d.expect(t, dst, "delete-prefix", args{"prefix": prefix}, "[2500,2500]")
		d.expect(t, dst, "delete-prefix", args{"prefix": prefix}, "[0,0]")
		for _, none := range []any{"", nil, false} {
			if _, end := d.do(t, dst, "delete-prefix", args{"prefix": none}); !strings.HasPrefix(end, "TypeError") && !strings.HasPrefix(end, "ValueError") {
				t.Errorf("with the prefix %#v: got %q, want a refusal", none, end)
			}
		}
		d.expect(t, dst, "count", args{"prefix": d.language + "/"}, "2")
	})
}

func TestSDKDeleteByPrefixRetriesEachStepAndStatesItsOutcome(t *testing.T) {
	t.Parallel()
	const first, second, last = `200 {"deleted":0,"cursor":"c1"}`, `200 {"deleted":3,"cursor":"c2"}`, `200 {"deleted":4}`
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		for _, c := range []struct {
			script       []string
			want, advice string
			cursors      string
		}{
			{[]string{"BREAK", first, "504", second, "503", last + "BREAK", last}, "[7,7]", "", ",,c1,c1,c2,c2,c2"},
			{[]string{"504", "403"}, "TableError", "", ","},
			{[]string{"405"}, "TableError", "0.32.0 or later on every node", ""},
			{[]string{"503:unsupported"}, "TableError", "code unsupported", ""},
			{[]string{last}, "TableError", "from a proxy", ""},
			{[]string{first, "403"}, "Unknown", "again", ",c1"},
			{[]string{first, second, "200 {}"}, "Unknown", "again", ",c1,c2"},
		} {
			nodes := newFakeCluster(t, c.script...)

			result, end := d.do(t, nodes.target(), "delete-prefix", args{"prefix": "p"})

			var cursors []string
			for request := range strings.SplitSeq(nodes.requests(), ", ") {
				_, cursor, _ := strings.Cut(request, "DELETE /db?prefix=p&cursor=")
				cursors = append(cursors, cursor)
			}
			kind, _, _ := strings.Cut(end, ":")
			if result+kind != c.want || !strings.Contains(end, c.advice) || strings.Join(cursors, ",") != c.cursors {
				t.Errorf("%+v: got %s %s after the cursors %q", c, result, end, cursors)
			}
		}
	})
}

// In another cluster, the cursor would skip keys, and the call would still succeed.
func TestSDKDeleteByPrefixStaysInItsCluster(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, `200 {"deleted":0,"cursor":"c1"}`, `200 {"deleted":4}`)
		node := harness.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Query().Get("cursor") != "" {
				nodes.move("ab", "c2")
			}
			nodes.serve("a", w, r)
		}))

		if result, end := d.do(t, target{Nodes: []string{node.URL}}, "delete-prefix", args{"prefix": "p"}); !strings.HasPrefix(end, "Unknown") || !strings.HasSuffix(end, "wrong_cluster") {
			t.Errorf("got %s %s, want Unknown with the code wrong_cluster", result, end)
		}
	})
}

// A node works for a second on each request of a large delete.
func TestSDKDeleteByPrefixFinishesWithShortTimeout(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, `200 {"deleted":0,"cursor":"c1"}`, `200 {"deleted":4}`)
		node := harness.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Query().Get("cursor") != "" {
				time.Sleep(time.Second)
			}
			nodes.serve("a", w, r)
		}))

		d.expect(t, target{Nodes: []string{node.URL}, Timeout: 0.5}, "delete-prefix", args{"prefix": "p"}, "[4,4]")
	})
}
