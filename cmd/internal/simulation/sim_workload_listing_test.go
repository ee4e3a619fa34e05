package simulation

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// listingWorkload is a workload that creates and deletes keys in nested folders, and compares listings and counts with a model.
// Each key is created once and deleted once, so its keyState only advances.
type listingWorkload struct {
	w    *workload
	size int             // target number of live keys
	used map[string]bool // every key created so far; accessed only by the writer goroutine

	mu      sync.Mutex
	keys    map[string]keyState
	checked int
	wrong   []string
}

// keyState is a key's state as known to clients. After a write with an unknown outcome, the state remains creating or
// deleting until a listing reveals the result.
type keyState uint8

const (
	absent keyState = iota
	creating
	present
	deleting
	deleted
)

const (
	treeRoot     = "t/"
	treeInterval = 500 * time.Millisecond
)

// startListingWorkload creates size keys, and then changes and lists keys until the workload ends.
func startListingWorkload(w *workload, seed uint64, size int) *listingWorkload {
	t := &listingWorkload{w: w, size: size, used: make(map[string]bool), keys: make(map[string]keyState)}
	t.create(rand.New(rand.NewPCG(seed, 1100)), t.size)
	for i, step := range []func(*rand.Rand){t.change, t.list} {
		w.spawn(func() {
			for r := rand.New(rand.NewPCG(seed, 1101+uint64(i))); w.next(r, treeInterval); {
				step(r)
			}
		})
	}
	return t
}

// randomPath returns a binary path whose parts may be empty, so that some keys have the name of a folder.
func randomPath(r *rand.Rand, length int) (path string) {
	for range length {
		path += []string{"a", "\xff", "/"}[r.IntN(3)]
	}
	return path
}

// send returns the body of the response, if a node of the cluster has responded with success.
func (t *listingWorkload) send(r *rand.Rand, method, path string, body []byte, headers ...string) (response string, ok bool) {
	n, _ := t.w.pick(r)
	if n == nil {
		return "", false
	}
	v := t.w.record(n)
	a, err := t.w.c.client(n.Name()).Do(method, path, body, headers...)
	return a.Body, err == nil && !v.wasOutside()
}

// advance moves keys from one state to another, unless a listing has done so.
func (t *listingWorkload) advance(from, to keyState, keys ...string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, key := range keys {
		if t.keys[key] == from {
			t.keys[key] = to
		}
	}
}

func (t *listingWorkload) create(r *rand.Rand, count int) {
	var keys []string
	var batch []byte
	for range count {
		key := treeRoot + randomPath(r, 1+r.IntN(8))
		for t.used[key] {
			key += randomPath(r, 1)
		}
		t.used[key] = true
		keys = append(keys, key)
		batch = fmt.Appendf(batch, `{"key64":%q,"value":"v"}`+"\n", base64.StdEncoding.EncodeToString([]byte(key)))
	}

	path := "/db"
	if count == 2 { // use a transaction, so that listings encounter locked keys
		path += "?atomic"
	}
	t.advance(absent, creating, keys...)
	results, ok := t.send(r, "POST", path, batch, "Content-Type", "application/x-ndjson")
	if ok && strings.Count(results, `"etag"`) == count {
		t.advance(creating, present, keys...)
	}
}

// change creates keys, deletes a key, or gives a key a short TTL. It also retries deletes whose outcome is unknown.
func (t *listingWorkload) change(r *rand.Rand) {
	states := t.snapshot()
	maps.DeleteFunc(states, func(_ string, s keyState) bool { return s != present && s != deleting })
	if len(states) < t.size {
		t.create(r, 1+r.IntN(2))
		return
	}
	key := slices.Sorted(maps.Keys(states))[r.IntN(len(states))]
	t.advance(present, deleting, key)
	path := "/db/" + url.PathEscape(key)
	if r.IntN(4) == 0 {
		t.send(r, "PATCH", path+"?ttl=1", nil)
	} else if _, ok := t.send(r, "DELETE", path, nil); ok {
		t.advance(deleting, deleted, key)
	}
}

func (t *listingWorkload) snapshot() map[string]keyState {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.keys)
}

// treeQuery is a request for a listing page or a count.
type treeQuery struct {
	prefix, after, before, delimiter string
	reverse                          bool
	limit                            int // page size; 0 requests a count
}

func (q treeQuery) path() string {
	query := url.Values{"prefix": {q.prefix}, "after": {q.after}, "before": {q.before}}
	if q.limit == 0 {
		return "/db?count&" + query.Encode()
	}
	query.Set("limit", strconv.Itoa(q.limit))
	query.Set("reverse", strconv.FormatBool(q.reverse))
	query.Set("delimiter", q.delimiter)
	return "/db?" + query.Encode()
}

func (q treeQuery) compare(a, b string) int {
	if q.reverse {
		return strings.Compare(b, a)
	}
	return strings.Compare(a, b)
}

// itemOf returns the listing entry for key, which is the key itself or its folder. It returns "" if the query excludes
// the key.
func (q treeQuery) itemOf(key string) string {
	rest, ok := strings.CutPrefix(key, q.prefix)
	if !ok || key <= q.after || (q.before != "" && key >= q.before) {
		return ""
	}
	name, _, isInFolder := strings.Cut(rest, "/")
	if q.delimiter == "" || !isInFolder {
		return key
	}
	folder := q.prefix + name + "/"
	if folder == q.after {
		return ""
	}
	return folder
}

// list checks a random page or count.
func (t *listingWorkload) list(r *rand.Rand) {
	q := treeQuery{prefix: treeRoot + randomPath(r, r.IntN(4)), limit: []int{0, 1, 2, 10, 1000, 1000}[r.IntN(6)]}
	if r.IntN(2) == 0 {
		q.after = q.prefix + randomPath(r, r.IntN(4))
	}
	if r.IntN(3) == 0 {
		q.before = treeRoot + randomPath(r, r.IntN(6))
	}
	q.reverse = q.limit > 0 && r.IntN(2) == 0
	if q.limit > 0 && r.IntN(2) == 0 {
		q.delimiter = "/"
	}

	before := t.snapshot()
	body, ok := t.send(r, "GET", q.path(), nil, "Accept", "application/json")
	if !ok {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.checked++
	// allowed holds the items that may be listed. A value is true if the item existed throughout the request, and so
	// must be listed.
	allowed := make(map[string]bool)
	for key, state := range t.keys {
		item := q.itemOf(key)
		if before[key] == deleted {
			delete(t.keys, key)
		} else if item != "" {
			allowed[item] = allowed[item] || (before[key] == present && state == present)
		}
	}

	var err error
	if q.limit == 0 {
		err = checkCount(body, allowed)
	} else {
		err = t.checkPageLocked(q, body, allowed, before)
	}
	if err != nil {
		t.wrong = append(t.wrong, fmt.Sprintf("%+v at %v: %v: %s", q, t.w.history.Now(), err, body))
	}
}

func checkCount(body string, allowed map[string]bool) error {
	required := 0
	for _, isRequired := range allowed {
		if isRequired {
			required++
		}
	}
	count, err := strconv.Atoi(strings.TrimSpace(body))
	if err != nil || count < required || count > len(allowed) {
		return fmt.Errorf("want %d to %d keys", required, len(allowed))
	}
	return nil
}

// listedNames is an array of keys or folders in a page, each as text or in base64.
type listedNames []string

func (names *listedNames) UnmarshalJSON(array []byte) error {
	var elements []json.RawMessage
	if err := json.Unmarshal(array, &elements); err != nil {
		return err
	}

	for _, element := range elements {
		var text string
		var binary struct{ Key64 []byte }
		if json.Unmarshal(element, &binary) == nil {
			text = string(binary.Key64)
		} else if err := json.Unmarshal(element, &text); err != nil {
			return err
		}
		*names = append(*names, text)
	}
	return nil
}

// listedCursor is the key at which a page ends. A key that is not UTF-8 arrives encoded; see cursorMark in package httpapi.
type listedCursor string

func (key *listedCursor) UnmarshalText(text []byte) error {
	encoded, isEncoded := strings.CutPrefix(string(text), "\uFDD0")
	if !isEncoded {
		*key = listedCursor(text)
		return nil
	}

	withChecksum, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil || len(withChecksum) < crc32.Size {
		return fmt.Errorf("invalid cursor %q", text)
	}
	*key = listedCursor(withChecksum[:len(withChecksum)-crc32.Size])
	return nil
}

// checkPageLocked checks a page against the model. If the page reveals the outcome of an uncertain write, the model is
// updated, so later listings must agree.
func (t *listingWorkload) checkPageLocked(q treeQuery, body string, allowed map[string]bool, before map[string]keyState) error {
	var page struct {
		Keys, Prefixes listedNames
		Next           listedCursor
	}
	if err := json.Unmarshal([]byte(body), &page); err != nil {
		return err
	}
	next := string(page.Next)

	isSorted := slices.IsSortedFunc(page.Keys, q.compare) && slices.IsSortedFunc(page.Prefixes, q.compare)
	if !isSorted || len(page.Keys)+len(page.Prefixes) > q.limit {
		return fmt.Errorf("want at most %d items, in order", q.limit)
	}

	isCovered := func(item string) bool { return next == "" || q.compare(item, next) <= 0 }
	for _, item := range slices.Concat(page.Keys, page.Prefixes) {
		if _, ok := allowed[item]; !ok || !isCovered(item) {
			return fmt.Errorf("it must not have %q", item)
		}
		delete(allowed, item)
	}

	for _, key := range page.Keys {
		t.keys[key] = max(t.keys[key], present)
	}

	for item, isRequired := range allowed {
		endsInside := item != next && item == q.itemOf(next) // the next page has the rest of that folder
		switch {
		case !isCovered(item) || endsInside:
		case isRequired:
			return fmt.Errorf("it lacks %q", item)
		case q.delimiter == "" && before[item] >= present:
			t.keys[item] = deleted
		}
	}
	return nil
}

// check reports the wrong listings, after the workload has ended.
func (t *listingWorkload) check() {
	test := t.w.c.t
	test.Helper()
	note(test, "%d listings and counts compared with the model", t.checked)
	if t.checked == 0 {
		test.Error("no listing has succeeded")
	}
	for _, text := range t.wrong {
		test.Error(text)
	}
}
