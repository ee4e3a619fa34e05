package harness

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
)

const (
	// workersPerNode is the number of concurrent requests to one node.
	workersPerNode = 8
	// maxShownKeys limits how many bad keys a failing test lists.
	maxShownKeys = 10
)

// Pairs maps keys to the values that a cluster is expected to hold.
type Pairs map[string]string

// NumberedPairs returns pairs whose keys begin with prefix.
func NumberedPairs(prefix string, count int) Pairs {
	pairs := make(Pairs, count)
	for i := range count {
		pairs[fmt.Sprintf("%s-%04d", prefix, i)] = fmt.Sprintf("value %d of %s", i, prefix)
	}
	return pairs
}

// Keys returns the keys, sorted.
func (p Pairs) Keys() []string { return slices.Sorted(maps.Keys(p)) }

// Union returns the pairs of both. On a conflict, other wins.
func (p Pairs) Union(other Pairs) Pairs {
	all := maps.Clone(p)
	maps.Copy(all, other)
	return all
}

// Subset returns the pairs with these keys.
func (p Pairs) Subset(keys []string) Pairs {
	some := make(Pairs, len(keys))
	for _, key := range keys {
		some[key] = p[key]
	}
	return some
}

// Load writes all pairs, round robin through the nodes.
func Load(t T, pairs Pairs, nodes ...*Node) {
	t.Helper()
	err := EachKey(pairs.Keys(), workersPerNode, func(i int, key string) error {
		return nodes[i%len(nodes)].Put(key, pairs[key])
	})
	if err != nil {
		t.Fatalf("load %d keys: %v", len(pairs), err)
	}
}

// Verify fails the test unless every pair can be read from every node, and all nodes together list exactly
// these keys, each once.
func Verify(t T, pairs Pairs, nodes ...*Node) {
	t.Helper()
	VerifyValues(t, pairs, nodes...)
	VerifyListed(t, pairs.Keys(), nodes...)
}

// VerifyValues fails the test unless every pair can be read from every node.
func VerifyValues(t T, pairs Pairs, nodes ...*Node) {
	t.Helper()
	verify(t, pairs.Keys(), nodes, func(key, got string, found bool) error {
		switch want := pairs[key]; {
		case !found:
			return fmt.Errorf("%q: not found, want %q", key, abbreviate(want))
		case got != want:
			return fmt.Errorf("%q: got %q, want %q", key, abbreviate(got), abbreviate(want))
		}
		return nil
	})
}

// VerifyMissing fails the test unless every key is missing on every node.
func VerifyMissing(t T, keys []string, nodes ...*Node) {
	t.Helper()
	verify(t, keys, nodes, func(key, got string, found bool) error {
		if found {
			return fmt.Errorf("%q: got %q, want it missing", key, abbreviate(got))
		}
		return nil
	})
}

// verify reads all keys from all nodes, and fails the test if check returns an error.
func verify(t T, keys []string, nodes []*Node, check func(key, got string, found bool) error) {
	t.Helper()
	err := Concurrently(nodes, func(n *Node) error {
		err := EachKey(keys, workersPerNode, func(_ int, key string) error {
			got, found, err := n.Get(key)
			if err != nil {
				return err
			}
			return check(key, got, found)
		})
		if err != nil {
			return fmt.Errorf("read from %s: %w", n.Name, err)
		}
		return nil
	})
	if err != nil {
		t.Fatalf("%v", err)
	}
}

// VerifyListed fails the test unless the nodes together list exactly these keys, each once.
func VerifyListed(t T, want []string, nodes ...*Node) {
	t.Helper()
	count := make(map[string]int) // times listed minus times wanted
	for _, key := range want {
		count[key]--
	}
	for _, n := range nodes {
		keys, err := n.Keys()
		if err != nil {
			t.Fatalf("keys of %s: %v", n.Name, err)
		}
		for _, key := range keys {
			count[key]++
		}
	}

	var missing, extra []string
	for key, n := range count {
		if n < 0 {
			missing = append(missing, key)
		} else if n > 0 {
			extra = append(extra, key)
		}
	}
	if len(missing)+len(extra) > 0 {
		t.Fatalf("keys listed by %v: %d missing: %.200q; %d unwanted or listed twice: %.200q",
			Names(nodes), len(missing), missing[:min(len(missing), maxShownKeys)], len(extra), extra[:min(len(extra), maxShownKeys)])
	}
}

// ClearKeys deletes all of a node's keys, so that another test can reuse the node.
func ClearKeys(t T, n *Node) {
	t.Helper()
	keys, err := n.Keys()
	Must(t, err)
	for _, key := range keys {
		Must(t, n.Delete(key))
	}
}

// LoadLongKeys writes the given number of 4 kB keys. Choose enough that a listing is several times larger than the
// node's and the kernel's buffers.
func LoadLongKeys(t T, n *Node, keys int) {
	t.Helper()
	var lines bytes.Buffer
	for i := range keys {
		fmt.Fprintf(&lines, `{"key":"%04d%s","value":"v"}`+"\n", i, strings.Repeat("k", 4000))
	}
	_, err := n.Do("POST", "/db", lines.Bytes(), "Content-Type", "application/x-ndjson")
	Must(t, err)
}
