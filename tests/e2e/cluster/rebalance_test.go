//go:build e2e

package cluster_test

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestValuesOfManySizesStayReadableDuringRebalance loads real files of many sizes. It reads files
// continuously while two nodes join and two leave, and compares all of them afterwards.
func TestValuesOfManySizesStayReadableDuringRebalance(t *testing.T) {
	t.Parallel()
	seed := soak.Seed(t)
	files := goSource(t)
	paths := files.Keys()
	all := harness.StartAll(t, 7, "--partitions", soak.Size("64", "1024"))
	nodes, newcomers := all[:5:5], all[5:]
	harness.JoinAll(t, nodes)
	harness.Load(t, files, nodes...)

	var reads, wrong atomic.Int64
	var stopped atomic.Bool
	var running sync.WaitGroup
	defer running.Wait()
	defer stopped.Store(true)
	for i := range 4 {
		rng := harness.Rand(seed, uint64(i))
		running.Go(func() {
			for ; !stopped.Load(); reads.Add(1) {
				time.Sleep(time.Millisecond) // leaves CPU to the transfers
				path := paths[rng.IntN(len(paths))]
				n := nodes[rng.IntN(3)] // those that stay
				if got, _, err := n.Get(path); err != nil || got != files[path] {
					wrong.Add(1)
					t.Errorf("%s from %s: %d bytes, %v", path, n.Name, len(got), err)
				}
			}
		})
	}

	stayers := nodes
	for _, n := range newcomers {
		must(t, n.Join(nodes[0].Contact()))
		stayers = append(stayers, n)
		harness.AwaitSettled(t, stayers)
	}
	for _, leaver := range nodes[3:] {
		must(t, leaver.Leave())
		stayers = harness.Without(stayers, leaver)
		harness.AwaitSettled(t, stayers)
	}

	stopped.Store(true)
	running.Wait()
	t.Logf("%d files; %d reads during joins and leaves, %d wrong", len(files), reads.Load(), wrong.Load())
	if reads.Load() == 0 {
		t.Error("no file was read meanwhile")
	}
	harness.CheckCluster(t, files, stayers...)
}

// goSource returns files of Go's standard library by path: some hundreds, and in the soak all 7,000.
func goSource(t *testing.T) harness.Pairs {
	t.Helper()
	out, err := exec.Command("go", "env", "GOROOT").Output()
	must(t, err)
	root, files := filepath.Join(strings.TrimSpace(string(out)), "src", soak.Size("net", ".")), make(harness.Pairs)
	must(t, fs.WalkDir(os.DirFS(root), ".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && path == "cmd" { // the compiler and its tools
			return fs.SkipDir
		}
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		data, err := os.ReadFile(filepath.Join(root, filepath.FromSlash(path)))
		files[path] = string(data)
		return err
	}))
	return files
}
