//go:build e2e

package limits_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// smallDisk is a tmpfs whose free space the test controls. Without permission to mount, it falls back to a limit on
// file size (ulimit -f), which acts like a full disk for every larger file.
type smallDisk struct {
	t       *testing.T
	dir     string
	mounted bool
}

func newSmallDisk(t *testing.T) *smallDisk {
	t.Helper()
	d := &smallDisk{t: t, dir: harness.Dir(t, "disk")}
	err := unix.Mount("dht-test", d.dir, "tmpfs", 0, "size=192M")
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) {
		t.Log("not permitted to mount a file system: the node's files have a limit instead")
		return d
	}
	must(t, err)
	d.mounted = true
	// Registered before the node's cleanup, so it runs after it.
	t.Cleanup(func() { must(t, unix.Unmount(d.dir, unix.MNT_DETACH)) })
	return d
}

// mountSmallDisk is newSmallDisk for tests that measure free space, for which the fallback is no substitute.
func mountSmallDisk(t *testing.T) *smallDisk {
	t.Helper()
	d := newSmallDisk(t)
	if !d.mounted {
		t.Skip("this test needs a file system of its own")
	}
	return d
}

// node starts a durable node on the disk.
func (d *smallDisk) node(name string, args ...string) *harness.Node {
	d.t.Helper()
	spec := harness.Spec{Name: name, Durable: true, Dir: d.dir, Args: args}
	if !d.mounted {
		spec.Prefix = []string{"sh", "-c", fmt.Sprintf(`[ ! -e '%s' ] || ulimit -f 8192; exec "$@"`, d.filler()), "sh"}
	}
	return harness.StartSpec(d.t, spec)
}

func (d *smallDisk) filler() string { return filepath.Join(d.dir, "filler") }

// fill leaves this many bytes free.
func (d *smallDisk) fill(free int64) {
	d.t.Helper()
	f, err := os.Create(d.filler())
	must(d.t, err)
	defer f.Close()
	chunk := make([]byte, 64<<10)
	for d.mounted {
		var s unix.Statfs_t
		must(d.t, unix.Fstatfs(int(f.Fd()), &s))
		left := int64(s.Bavail) * s.Bsize
		if left <= free {
			return
		}
		_, err := f.Write(chunk[:min(int64(len(chunk)), left-free)])
		if err != nil && !errors.Is(err, unix.ENOSPC) {
			d.t.Fatal(err)
		}
	}
}

// TestDiskBelowReserveMakesNodeReadOnly fills a disk beyond its reserve. The node leaves all in-sync sets,
// and writes continue.
func TestDiskBelowReserveMakesNodeReadOnly(t *testing.T) {
	t.Parallel()
	d := mountSmallDisk(t)
	full := d.node("peer1", "--log-level", "debug")
	nodes := []*harness.Node{full, harness.StartDurable(t, "peer2"), harness.StartDurable(t, "peer3")}
	harness.JoinAll(t, nodes)
	pairs := harness.NumberedPairs("key", 200)
	harness.Load(t, pairs, nodes...)
	harness.AwaitSettled(t, nodes)
	w := clients.StartWriters(nodes, 0)
	w.AwaitAcknowledged(t, 100)

	d.fill(8 << 20)
	harness.Await(t, 30*time.Second, "peer1 is read-only and in no in-sync set", func() error {
		if readOnly, err := full.Metric("dht_disk_read_only"); err != nil || readOnly != 1 {
			return fmt.Errorf("read-only: %v, %w", readOnly, err)
		}
		ring, err := nodes[1].Ring()
		if err == nil && ring.Replicas()["peer1"] > 0 {
			err = fmt.Errorf("it has %d replicas", ring.Replicas()["peer1"])
		}
		return err
	})
	harness.Await(t, 30*time.Second, "peer1 leaves its clients to the nodes with space", func() error {
		if full.CheckReady() == nil {
			return errors.New("it is ready")
		}
		return nil
	})
	w.AwaitAcknowledged(t, 200)

	must(t, os.Remove(d.filler()))
	w.AwaitAcknowledged(t, 200)
	w.Stop()
	harness.AwaitSettled(t, nodes)
	harness.CheckCluster(t, pairs.Union(w.Verify(t, nodes)), nodes...)
}

// TestDiskFullStopsNodeWithoutDataLoss fills a disk completely. The node exits and logs why, the others keep
// serving, and the node restarts once there is space.
func TestDiskFullStopsNodeWithoutDataLoss(t *testing.T) {
	t.Parallel()
	d := newSmallDisk(t)
	full := d.node("peer1", "--disk-reserve", "0")
	others := []*harness.Node{harness.StartDurable(t, "peer2"), harness.StartDurable(t, "peer3")}
	nodes := append([]*harness.Node{full}, others...)
	harness.JoinAll(t, nodes)
	pairs := harness.NumberedPairs("key", 200)
	harness.Load(t, pairs, nodes...)
	harness.AwaitSettled(t, nodes)

	d.fill(0)
	reason := unix.ENOSPC.Error()
	if !d.mounted {
		reason = unix.EFBIG.Error()
		full.Kill() // the limit applies from the next start
		full.Launch(full.Port)
	}

	w := clients.StartWriters(nodes, 0)
	large := strings.Repeat("large ", 20<<10) // so that the WAL must grow
	for i := 0; full.WaitExit(10*time.Millisecond) != nil; i++ {
		if i == 3000 {
			t.Fatalf("peer1 keeps running with a full disk; its log:\n%s", full.Log())
		}
		if key := fmt.Sprint("large", i); others[i%2].Put(key, large) == nil {
			pairs[key] = large
		}
	}
	if log := full.Log(); !strings.Contains(log, reason) {
		t.Errorf("peer1 does not say why it ended:\n%s", log)
	}
	w.AwaitAcknowledged(t, 200) // by the others
	w.Stop()

	must(t, os.Remove(d.filler()))
	full.Restart()
	harness.AwaitSettled(t, nodes)
	harness.CheckCluster(t, pairs.Union(w.Verify(t, nodes)), nodes...)
}

// dirSize returns the bytes of all files in a directory.
func dirSize(dir string) (bytes int64, err error) {
	err = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			var info fs.FileInfo
			if info, err = e.Info(); err == nil {
				bytes += info.Size()
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // the store removes files all the time
			return nil
		}
		return err
	})
	return bytes, err
}

// putValues writes up to count incompressible values of 1 MiB, and stops at the first error.
func putValues(t *testing.T, n *harness.Node, count int) (pairs harness.Pairs, refused error) {
	t.Helper()
	random := harness.Rand(soak.Seed(t), 0)
	pairs = make(harness.Pairs)
	value := make([]byte, 1<<20)
	for i := range count {
		for at := 0; at < len(value); at += 8 {
			binary.LittleEndian.PutUint64(value[at:], random.Uint64())
		}
		key := fmt.Sprint("key", i)
		if err := n.Put(key, string(value)); err != nil {
			return pairs, err
		}
		pairs[key] = string(value)
	}
	return pairs, nil
}

// deleteValues deletes seven eighths of the values, and returns the rest.
func deleteValues(t *testing.T, n *harness.Node, pairs harness.Pairs) (left harness.Pairs) {
	t.Helper()
	keys := pairs.Keys()
	cut := len(keys) / 8
	must(t, harness.EachKey(keys[cut:], 4, func(_ int, key string) error { return n.Delete(key) }))
	return pairs.Subset(keys[:cut])
}

// TestDeletesFreeSpaceOnFullDisk fills a disk until the node rejects writes. Deletes alone must make it writable
// again, without a restart or other writes.
func TestDeletesFreeSpaceOnFullDisk(t *testing.T) {
	t.Parallel()
	n := mountSmallDisk(t).node("peer1")
	pairs, refused := putValues(t, n, soak.Size(250, 400))
	if refused == nil || !strings.Contains(refused.Error(), "out of space") {
		t.Errorf("after %d MiB on a disk of 192: %v, want that there is no space", len(pairs), refused)
	}
	left := deleteValues(t, n, pairs)
	harness.Await(t, 30*time.Second, "the node takes values again", func() error { return n.Put("new", "value") })
	harness.VerifyValues(t, left, n)
	// A compaction keeps old and new files for a moment, so the disk may briefly be nearly full again.
	harness.Await(t, 30*time.Second, "the node is ready", n.CheckReady)
}

// TestDeletesReclaimDiskSpace checks that space is reclaimed even without disk pressure.
func TestDeletesReclaimDiskSpace(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	n := harness.StartDurable(t, "peer1")
	pairs, err := putValues(t, n, 400)
	must(t, err)
	left := deleteValues(t, n, pairs)
	// After each scan for garbage the store pauses 50 times as long as the scan took. On a busy machine a scan takes
	// seconds, so this can take minutes (docs/operations/troubleshooting.md).
	harness.Await(t, 5*time.Minute, "the files are small", func() error {
		bytes, err := dirSize(n.DataDir)
		if err == nil && bytes > 200*mib { // 50 MiB of values, plus recycled WAL files
			err = fmt.Errorf("%d MiB for %d MiB of values", bytes/mib, len(left))
		}
		return err
	})
	harness.VerifyValues(t, left, n)
}
