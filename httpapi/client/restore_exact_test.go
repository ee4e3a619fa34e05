package client_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

// fakeStore is a node that serves listings, one key per page, and batches. Its TTLs never decrease.
type fakeStore struct {
	ignoresPrefix bool
	abortAt       int // the number of the request that is executed, but gets no response

	mu       sync.Mutex
	records  map[string]record.Record
	requests int
}

func newFakeStore(lines ...string) *fakeStore {
	f := &fakeStore{records: make(map[string]record.Record)}
	for _, line := range lines {
		r, _ := record.Parse([]byte(line))
		f.records[r.Key] = r
	}
	return f
}

func (f *fakeStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/dht/clock" {
		fmt.Fprintf(w, `{"microseconds":%d}`, time.Now().UnixMicro())
		return
	}
	if r.URL.Path != "/db" {
		io.WriteString(w, `{"cluster":"c","level":14,"settings":{"partitions":3}}`)
		return
	}

	body, _ := io.ReadAll(r.Body)
	out := bufio.NewWriter(w)
	f.mu.Lock()
	defer f.mu.Unlock()

	if r.Method == http.MethodGet {
		for _, key := range f.keys() {
			if key > r.FormValue("after") && (f.ignoresPrefix || strings.HasPrefix(key, r.FormValue("prefix"))) {
				w.Header().Set("Link", "<?after="+key+">")
				fmt.Fprintf(out, `{"key":%q}`+"\n", key)
				break
			}
		}
	}

	for line := range bytes.Lines(body) {
		o, _ := record.ParseOperation(line)
		current, found := f.records[o.Key]
		a := record.Answer{Status: http.StatusOK, Missing: !found && o.Op != "put", Record: current}
		switch o.Op {
		case "put":
			f.records[o.Key] = o.Record
		case "delete":
			delete(f.records, o.Key)
		}
		a.Write(out)
		out.WriteByte('\n')
	}

	f.requests++
	if f.requests == f.abortAt {
		panic(http.ErrAbortHandler)
	}
	out.Flush()
}

func (f *fakeStore) keys() []string { return slices.Sorted(maps.Keys(f.records)) }

// restore restores a backup that is 100 s old, and returns the status of each key. header holds extra JSON fields for
// the backup's first line.
func (f *fakeStore) restore(t *testing.T, opts client.ExactOptions, header string, lines ...string) (map[string]int, error) {
	saved := time.Now().Add(-100 * time.Second).Format(time.RFC3339)
	text := fmt.Sprintf(`{"event":"backup","format":1,"partitions":1,%s"time":%q}`+"\n"+`{"event":"snapshot","partition":0,"time":%[2]q}`, header, saved)
	b, err := client.OpenBackup(backupFileOf(t, []byte(text+"\n"+strings.Join(lines, "\n")+"\n"), len(lines)))
	if err != nil {
		t.Fatal(err)
	}
	statuses := make(map[string]int)
	for a, err := range fakeNodeClient(t, f.ServeHTTP).RestoreExactly(t.Context(), b, opts) {
		if err != nil {
			return statuses, err
		}
		statuses[a.Key] += a.Status // add, so that a duplicate result fails the test
	}
	return statuses, nil
}

func keyLine(key string) string { return fmt.Sprintf(`{"key":%q,"value":"v"}`, key) }

func TestExactRestoreRevertsTTLsThatChangedSinceBackup(t *testing.T) {
	const missing = -1
	for name, c := range map[string]struct{ saved, current, status, after int }{
		"unchanged":                 {1000, 900, 304, 900},
		"rounded":                   {1000, 902, 304, 902},
		"renewed":                   {1000, 905, 200, 900},
		"shortened":                 {1000, 895, 200, 900},
		"made permanent":            {1000, 0, 200, 900},
		"given a TTL":               {0, 1, 200, 0},
		"deleted":                   {1000, missing, 200, 900},
		"expired":                   {50, missing, 0, missing},
		"about to expire":           {100, 1, 304, 1},
		"expired and written again": {50, 0, 204, missing},
	} {
		simulated(t, func(t *testing.T) {
			line := func(ttl int) string { return fmt.Sprintf(`{"key":"k","value":"v","etag":"7","ttl":%d}`, ttl) }
			f := newFakeStore()
			if c.current != missing {
				f = newFakeStore(line(c.current))
			}

			statuses, err := f.restore(t, client.ExactOptions{}, "", line(c.saved))
			after := missing
			if r, ok := f.records["k"]; ok {
				after = int(r.TTL.Seconds())
			}
			if err != nil || statuses["k"] != c.status || after != c.after {
				t.Errorf("%s: got %v, %v and a TTL of %d, want %+v", name, statuses, err, after, c)
			}
		})
	}
}

// An earlier restore wrote the key. In the source cluster, the key was then changed, and later set back to the same
// value.
func TestExactRestoreRewritesKeyWhoseVersionIsOlderThanBackup(t *testing.T) {
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		saved, current time.Duration // the versions, relative to now
		status         int
	}{
		"the saved version":                {-time.Hour, -time.Hour, 304},
		"an earlier version":               {-time.Hour, -day, 200},
		"a later version":                  {-time.Hour, -time.Minute, 304},
		"from a clock that is a bit ahead": {time.Minute, -day, 200},
		"a version that no write reaches":  {365 * day, -time.Minute, 304},
	} {
		simulated(t, func(t *testing.T) {
			line := func(version time.Duration) string {
				return fmt.Sprintf(`{"key":"k","value":"v","etag":"%d"}`, time.Now().Add(version).UnixMicro())
			}

			statuses, err := newFakeStore(line(c.current)).restore(t, client.ExactOptions{}, "", line(c.saved))
			if err != nil || statuses["k"] != c.status {
				t.Errorf("%s: got %v and %v, want %d", name, statuses, err, c.status)
			}
		})
	}
}

func TestExactRestoreSurvivesTheLossOfEachResponse(t *testing.T) {
	for abortAt, more := 1, true; more; abortAt++ {
		simulated(t, func(t *testing.T) {
			f := newFakeStore(keyLine("a"), keyLine("b"), keyLine("d"))
			f.abortAt, more = abortAt, false
			statuses, err := f.restore(t, client.ExactOptions{}, "", keyLine("b"), keyLine("c"))
			if got := fmt.Sprint(statuses, f.keys(), err); got != "map[a:204 b:304 c:200 d:204] [b c] <nil>" {
				t.Fatalf("without response %d: got %s", abortAt, got)
			}
			more = f.requests >= abortAt
		})
	}
}

func TestExactRestoreDeletesOnlyWhatTheBackupCovered(t *testing.T) {
	const ofB, all = `"prefix64":"Yg==",`, "a b1 b2 bb c"
	for name, c := range map[string]struct {
		header, prefix string
		ignoresPrefix  bool
		second         string // the backup's key after b1
		left, err      string
	}{
		"all keys":                     {left: "b1"},
		"a prefix":                     {prefix: "b", left: "a b1 c"},
		"a backup of a prefix":         {header: ofB, left: "a b1 c"},
		"a part of it":                 {header: ofB, prefix: "bb", left: "a b1 b2 c"},
		"beside it":                    {header: ofB, prefix: "c", left: all, err: "has only the keys with"},
		"a node that had left":         {header: `"left":true,"cluster":"other",`, left: all, err: "had left"},
		"into that node":               {header: `"left":true,"cluster":"c",`, left: "b1"},
		"a proxy that drops the query": {prefix: "b", ignoresPrefix: true, left: all, err: "out of order or lacks the prefix"},
		"keys out of order":            {second: "a", left: all, err: `its key "a" is out of order`},
	} {
		simulated(t, func(t *testing.T) {
			f := newFakeStore(keyLine("a"), keyLine("b1"), keyLine("b2"), keyLine("bb"), keyLine("c"))
			f.ignoresPrefix = c.ignoresPrefix
			saved := []string{keyLine("b1")}
			if c.second != "" {
				saved = append(saved, keyLine(c.second))
			}

			_, err := f.restore(t, client.ExactOptions{Prefix: c.prefix}, c.header, saved...)
			if strings.Join(f.keys(), " ") != c.left || (err == nil) != (c.err == "") || !strings.Contains(fmt.Sprint(err), c.err) {
				t.Errorf("%s: got %q and %v, want %q and %q", name, f.keys(), err, c.left, c.err)
			}
		})
	}
}
