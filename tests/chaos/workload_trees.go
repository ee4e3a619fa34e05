package chaos

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

const (
	treePrefix = "tree/"
	// treeCount is the number of modelled folder trees in use at a time. A tree is abandoned after a write of unknown
	// outcome; with this many, most survive several faults.
	treeCount = 6
	// writesPerListing limits the rate of listings, which are expensive while nodes have no key index.
	writesPerListing = 4
)

// tree models a few keys in nested folders. It has a single writer, so the result of every listing is known. Its
// deletes, long TTLs and renewals also exercise incremental backups.
type tree struct {
	root string
	keys map[string]bool
}

// randomKey returns a key such as tree/7/a/c/b. Some keys have the name of a folder, without its slash.
func (t *tree) randomKey(rng *rand.Rand) string {
	names := make([]string, 1+rng.IntN(3))
	for i := range names {
		names[i] = string(rune('a' + rng.IntN(3)))
	}
	return t.root + strings.Join(names, "/")
}

// randomQuery returns a count, or a listing of keys or folders.
func (t *tree) randomQuery(rng *rand.Rand) url.Values {
	key := t.randomKey(rng)
	query := url.Values{"prefix": {key[:len(t.root)+rng.IntN(len(key)-len(t.root))]}}
	switch rng.IntN(5) {
	case 0:
		query.Set("count", "true")
	case 1:
		query.Set("delimiter", "/")
	case 2:
		query.Set("after", key)
	case 3:
		query.Set("limit", strconv.Itoa(1+rng.IntN(5)))
	}
	return query
}

// expected returns the lines of all pages of the response to a query.
func (t *tree) expected(query url.Values) (lines []string) {
	prefix := query.Get("prefix")
	for _, key := range slices.Sorted(maps.Keys(t.keys)) {
		rest, ok := strings.CutPrefix(key, prefix)
		if !ok || key <= query.Get("after") {
			continue
		}
		folder, _, isNested := strings.Cut(rest, "/")
		if isNested && query.Has("delimiter") {
			key = prefix + folder + "/"
		}
		lines = append(lines, key)
	}

	if query.Has("count") {
		return []string{strconv.Itoa(len(lines))}
	}
	return slices.Compact(lines)
}

// treeListings collects the results of comparing listings and counts with their trees. One goroutine owns it until the
// workload stops.
type treeListings struct {
	checked    int
	violations findings
}

// compare sends a query and checks all pages of the response against t. Failed requests are ignored.
func (l *treeListings) compare(ctx context.Context, through *harness.Client, t *tree, query url.Values) {
	want := t.expected(query)
	var got []string
	for next := "?" + query.Encode(); next != "" && len(got) <= len(want); {
		resp, err := through.DoContext(ctx, "GET", "/db"+next, nil)
		if err != nil {
			return
		}
		got = append(got, strings.Fields(resp.Body)...)
		next, _, _ = strings.Cut(strings.TrimPrefix(resp.Header.Get("Link"), "<"), ">")
	}
	l.checked++
	if !slices.Equal(got, want) {
		l.violations.addf("GET /db?%s through %s: got %q, want %q", query.Encode(), through.Address(), got, want)
	}
}

func (l *treeListings) check() (violations []string, summary string) {
	if l.checked == 0 {
		l.violations.addf("rejected: no small listing has succeeded")
	}
	return l.violations, fmt.Sprintf("%d small listings, folders and counts were compared with their model", l.checked)
}

// runTrees changes and lists trees through random nodes, until ctx is done.
func (w *workload) runTrees(ctx context.Context, c *clients.Client) {
	var trees [treeCount]*tree
	for step := 0; ctx.Err() == nil; step++ {
		i := c.Rand.IntN(treeCount)
		if trees[i] == nil {
			trees[i] = &tree{root: fmt.Sprintf("%s%d/", treePrefix, step), keys: make(map[string]bool)}
		}

		if !w.changeTree(c.Rand, trees[i]) {
			trees[i] = nil // abandon the tree: the write may still take effect at any time
		} else if step%writesPerListing == 0 {
			w.withRandomMember(c.Rand, func(allowed context.Context, m *member) {
				ctx, cancel := contextOfBoth(ctx, allowed)
				defer cancel()
				w.trees.compare(ctx, m.sharedClient, trees[i], trees[i].randomQuery(c.Rand))
			})
		}
	}
}

// changeTree writes, renews or deletes a key. It reports whether the outcome is known.
func (w *workload) changeTree(rng *rand.Rand, t *tree) bool {
	key := t.randomKey(rng)
	ttl := time.Duration(rng.IntN(4)) * 24 * time.Hour
	in := lincheck.Input{Kind: lincheck.Write, Key: key, Value: fmt.Sprint(rng.Uint32()), TTL: ttl}
	switch {
	case rng.IntN(2) == 0:
		in = lincheck.Input{Kind: lincheck.Remove, Key: key}
	case t.keys[key] && ttl > 0:
		in = lincheck.Input{Kind: lincheck.Renew, Key: key, TTL: ttl}
	}

	_, outcome := w.sendUnrecorded(rng, in)
	switch {
	case outcome != harness.Done:
		return outcome == harness.Failed
	case in.Kind == lincheck.Remove:
		delete(t.keys, key)
	default:
		t.keys[key] = true
	}
	return true
}
