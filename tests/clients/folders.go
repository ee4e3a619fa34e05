package clients

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/tests/harness"
)

// Folders describes a data set of folders with ten keys each. Neither its keys nor its values compress.
type Folders struct {
	Count                 int
	NameBytes, ValueBytes int // sizes of a key (without its folder) and of a value; multiples of 4
}

const KeysPerFolder = 10

func folderPrefix(folder int) string { return fmt.Sprintf("folder/%07d/", folder) }

func randomText(rng *rand.Rand, size int) string {
	return base64.URLEncoding.EncodeToString(harness.RandomBytes(rng, size/4*3))
}

// keysOf returns the keys that Load writes into a folder, sorted.
func (f Folders) keysOf(folder int) (keys []string) {
	rng := harness.Rand(0, uint64(folder))
	for range KeysPerFolder {
		keys = append(keys, folderPrefix(folder)+randomText(rng, f.NameBytes))
	}
	slices.Sort(keys)
	return keys
}

// Load writes the data set through all nodes at once. It fails the test if a write is refused.
func (f Folders) Load(t harness.T, nodes ...*harness.Node) {
	t.Helper()
	const foldersPerBatch = 50
	var taken atomic.Int64
	harness.Must(t, harness.Concurrently(nodes, func(n *harness.Node) error {
		for {
			end := int(taken.Add(foldersPerBatch))
			first := end - foldersPerBatch
			if first >= f.Count {
				return nil
			}
			if err := f.loadRange(n, first, min(end, f.Count)); err != nil {
				return fmt.Errorf("load folder %d of %d through %s: %w", first, f.Count, n.Name, err)
			}
		}
	}))
}

func (f Folders) loadRange(n *harness.Node, first, end int) error {
	var lines bytes.Buffer
	rng := harness.Rand(1, uint64(first))
	for folder := first; folder < end; folder++ {
		for _, key := range f.keysOf(folder) {
			fmt.Fprintf(&lines, `{"key":"%s","value":"%s"}`+"\n", key, randomText(rng, f.ValueBytes))
		}
	}
	resp, err := n.Do("POST", "/db", lines.Bytes(), "Content-Type", "application/x-ndjson")
	for line := range strings.Lines(resp.Body) {
		if !strings.Contains(line, `"status":200`) {
			return fmt.Errorf("got %s", line)
		}
	}
	return err
}

// Listers runs clients that each own a share of the folders. In each round, a client replaces one key, and then lists
// that folder and one that it changed earlier. No request may fail, and every listing must be exact.
type Listers struct {
	t       harness.T
	folders Folders
	rounds  atomic.Int64
	stopped atomic.Bool
	running sync.WaitGroup

	mu    sync.RWMutex // held for reading during a round
	nodes []*harness.Node
}

const listers = 3

// StartListers starts the clients on a loaded data set. They stop at the end of the test.
func StartListers(t harness.T, folders Folders, nodes []*harness.Node) *Listers {
	l := &Listers{t: t, folders: folders, nodes: nodes}
	for i := range listers {
		l.running.Go(func() { l.run(i) })
	}
	t.Cleanup(l.stop)
	return l
}

func (l *Listers) stop() {
	l.stopped.Store(true)
	l.running.Wait()
}

// lister is the state of one client.
type lister struct {
	rng     *rand.Rand
	changed []int            // the folders that this client has written to
	keys    map[int][]string // the expected keys of each changed folder, sorted
}

func (l *Listers) run(number int) {
	c := &lister{rng: harness.Rand(2, uint64(number)), keys: make(map[int][]string)}
	for !l.stopped.Load() {
		folder := c.rng.IntN(l.folders.Count/listers)*listers + number
		if c.keys[folder] == nil {
			c.keys[folder] = l.folders.keysOf(folder)
			c.changed = append(c.changed, folder)
		}

		l.mu.RLock()
		n := l.nodes[c.rng.IntN(len(l.nodes))]
		err := c.round(n, folder)
		l.mu.RUnlock()
		if err != nil {
			l.t.Errorf("through %s: %v", n.Name, err)
			l.stopped.Store(true)
		}

		l.rounds.Add(1)
		time.Sleep(10 * time.Millisecond) // other tests share the machine
	}
}

func (c *lister) round(n *harness.Node, folder int) error {
	keys := c.keys[folder]
	replaced := c.rng.IntN(len(keys))
	if err := n.Delete(keys[replaced]); err != nil {
		return err
	}
	keys[replaced] = folderPrefix(folder) + randomText(c.rng, 16)
	if err := n.Put(keys[replaced], "new"); err != nil {
		return err
	}
	slices.Sort(keys)

	for _, folder := range []int{folder, c.changed[c.rng.IntN(len(c.changed))]} {
		resp, err := n.Do("GET", "/db?prefix="+folderPrefix(folder), nil)
		if err != nil {
			return err
		}
		got := strings.Fields(resp.Body)
		if !slices.Equal(got, c.keys[folder]) {
			return fmt.Errorf("a listing has %.32q, want %.32q", got, c.keys[folder])
		}
	}
	return nil
}

// AwaitTraffic waits until the clients have completed about ten more rounds each.
func (l *Listers) AwaitTraffic() {
	l.t.Helper()
	want := l.rounds.Load() + 10*listers
	harness.Await(l.t, time.Minute, "the clients write and list", func() error {
		done := l.rounds.Load()
		switch {
		case l.stopped.Load():
			return harness.Permanent(fmt.Errorf("they have failed in round %d", done))
		case done < want:
			return fmt.Errorf("%d of %d rounds are done", done, want)
		}
		return nil
	})
}

// Without runs f while the clients avoid a node. Then it waits until the node is ready, and for some traffic.
func (l *Listers) Without(n *harness.Node, f func()) {
	l.t.Helper()
	all := l.nodes
	l.use(harness.Without(all, n))
	f()
	harness.AwaitReadyz(l.t, n)
	l.use(all)
	l.AwaitTraffic()
}

func (l *Listers) use(nodes []*harness.Node) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nodes = nodes
}

// Verify stops the clients after some more traffic, and counts the keys of all folders.
func (l *Listers) Verify() {
	l.t.Helper()
	l.AwaitTraffic()
	l.stop()
	want := l.folders.Count * KeysPerFolder
	got, err := l.nodes[0].Count("folder/")
	if err != nil || got != want {
		l.t.Errorf("the folders have %d keys, want %d: %v", got, want, err)
	}
}
