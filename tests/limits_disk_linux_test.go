package tests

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

	"pipelinedht/tests/harness"
)

// smallDisk is a file system of which a test decides how much is free. Where it may not be mounted there is a
// limit on the size of the node's files instead, which is like a full disk for every larger file.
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
	// It is registered before the node's own cleanup, so it runs after that.
	t.Cleanup(func() { must(t, unix.Unmount(d.dir, unix.MNT_DETACH)) })
	return d
}

// mountSmallDisk is newSmallDisk for tests of free space, for which a limit on files is no substitute.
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

// TestLongDiskBelowReserveMakesNodeReadOnly fills a disk up to the reserve. The node gives its copies away,
// and no client notices.
func TestLongDiskBelowReserveMakesNodeReadOnly(t *testing.T) {
	t.Parallel()
	d := mountSmallDisk(t)
	full := d.node("peer1", "--log-level", "debug")
	nodes := []*harness.Node{full, harness.StartDurable(t, "peer2"), harness.StartDurable(t, "peer3")}
	harness.JoinAll(t, nodes)
	pairs := harness.Numbered("key", 200)
	harness.Load(t, pairs, nodes...)
	harness.AwaitSettled(t, nodes)
	w := startWriters(nodes, 0)
	w.awaitAcknowledged(t, 100)
	d.fill(8 << 20)
	harness.Await(t, 30*time.Second, "peer1 is read-only and in no in-sync set", func() error {
		if readOnly, err := full.Metric("dht_disk_read_only"); err != nil || readOnly != 1 {
			return fmt.Errorf("read-only: %v, %w", readOnly, err)
		}
		ring, err := nodes[1].Ring()
		if err == nil && ring.Replicas()["peer1"] > 0 {
			err = fmt.Errorf("it has %d copies", ring.Replicas()["peer1"])
		}
		return err
	})
	if err := full.CheckReady(); err == nil {
		t.Error("peer1 says that it is ready")
	}
	w.awaitAcknowledged(t, 200)
	must(t, os.Remove(d.filler()))
	w.awaitAcknowledged(t, 200)
	w.stop()
	harness.AwaitSettled(t, nodes)
	checkCluster(t, pairs.Union(w.verify(t, nodes)), nodes...)
}

// TestLongDiskFullStopsNodeWithoutDataLoss fills a disk completely. The node ends and says why, the
// others go on, and with free space it comes back.
func TestLongDiskFullStopsNodeWithoutDataLoss(t *testing.T) {
	t.Parallel()
	d := newSmallDisk(t)
	full := d.node("peer1", "--disk-reserve", "0")
	others := []*harness.Node{harness.StartDurable(t, "peer2"), harness.StartDurable(t, "peer3")}
	nodes := append([]*harness.Node{full}, others...)
	harness.JoinAll(t, nodes)
	pairs := harness.Numbered("key", 200)
	harness.Load(t, pairs, nodes...)
	harness.AwaitSettled(t, nodes)
	d.fill(0)
	reason := unix.ENOSPC.Error()
	if !d.mounted {
		reason = unix.EFBIG.Error()
		full.Kill() // the limit holds from the next start
		full.Launch(full.Port)
	}
	w := startWriters(nodes, 0)
	large := strings.Repeat("large ", 20<<10) // so that the file of its log must grow
	for i := 0; full.WaitExit(10*time.Millisecond) != nil; i++ {
		if i == 3000 {
			t.Fatalf("peer1 goes on with a full disk; its log:\n%s", full.Log())
		}
		if key := fmt.Sprint("large", i); others[i%2].Put(key, large) == nil {
			pairs[key] = large
		}
	}
	if log := full.Log(); !strings.Contains(log, reason) {
		t.Errorf("peer1 does not say why it ended:\n%s", log)
	}
	w.awaitAcknowledged(t, 200) // by the others
	w.stop()
	must(t, os.Remove(d.filler()))
	full.Restart()
	harness.AwaitSettled(t, nodes)
	checkCluster(t, pairs.Union(w.verify(t, nodes)), nodes...)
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

// putValues puts values of 1 MiB that cannot be compressed, until there are so many or one is refused.
func putValues(t *testing.T, n *harness.Node, count int) (pairs harness.Pairs, refused error) {
	t.Helper()
	random := harness.Rand(harness.Seed(t), 0)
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

// deleteValues deletes most values, and returns those that are left.
func deleteValues(t *testing.T, n *harness.Node, pairs harness.Pairs) (left harness.Pairs) {
	t.Helper()
	keys := pairs.Keys()
	cut := len(keys) / 8
	must(t, harness.EachKey(keys[cut:], 4, func(_ int, key string) error { return n.Delete(key) }))
	return pairs.Only(keys[:cut])
}

// TestDeletesFreeSpaceOnFullDisk fills a disk until the node takes no more values. Then deletes are enough
// to make it take some again, without a restart and without anything else that is written.
func TestDeletesFreeSpaceOnFullDisk(t *testing.T) {
	t.Parallel()
	n := mountSmallDisk(t).node("peer1")
	pairs, refused := putValues(t, n, size(400, 250))
	if refused == nil || !strings.Contains(refused.Error(), "out of space") {
		t.Errorf("after %d MiB on a disk of 192: %v, want that there is no space", len(pairs), refused)
	}
	left := deleteValues(t, n, pairs)
	harness.Await(t, 30*time.Second, "the node takes values again", func() error { return n.Put("new", "value") })
	harness.VerifyValues(t, left, n)
	// While the store makes its files smaller it has old and new ones, so the disk may be nearly full for a
	// moment again.
	harness.Await(t, 30*time.Second, "the node is ready", n.CheckReady)
}

// TestLongDeletesReclaimDiskSpace deletes values on a disk with much space. The space comes back although
// no one needs it.
func TestLongDeletesReclaimDiskSpace(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	n := harness.StartDurable(t, "peer1")
	pairs, err := putValues(t, n, 400)
	must(t, err)
	left := deleteValues(t, n, pairs)
	// After each search for garbage the store pauses 50 times as long as the search took. On a busy machine
	// one search takes seconds, so this can take minutes, as docs/operations/troubleshooting.md says.
	harness.Await(t, 5*time.Minute, "the files are small", func() error {
		bytes, err := dirSize(n.DataDir)
		if err == nil && bytes > 200*mib { // 50 MiB of values, and logs that are used again
			err = fmt.Errorf("%d MiB for %d MiB of values", bytes/mib, len(left))
		}
		return err
	})
	harness.VerifyValues(t, left, n)
}

// TestDeletesReclaimMemory deletes most values of a node in memory. The process becomes small again, and
// says so.
func TestDeletesReclaimMemory(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	const valueBytes, mib = 8000, 1 << 20
	keys := harness.Numbered("key", size(25_000, 15_000)).Keys()
	value := strings.Repeat("x", valueBytes)
	must(t, harness.EachKey(keys, 8, func(_ int, key string) error { return n.Put(key, value) }))
	must(t, harness.EachKey(keys, 8, func(i int, key string) error {
		if i%100 == 0 { // so that some are left everywhere
			return nil
		}
		return n.Delete(key)
	}))
	all := int64(len(keys) * valueBytes)
	harness.Await(t, time.Minute, "the memory is given back", func() error {
		var status struct {
			Nodes []struct{ Stored int64 }
		}
		if err := n.JSON("/dht/status", &status); err != nil {
			return err
		}
		statm, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", n.PID()))
		if err != nil {
			return err
		}
		var virtual, resident, shared int64 // in pages
		if _, err := fmt.Sscan(string(statm), &virtual, &resident, &shared); err != nil {
			return err
		}
		process := (resident - shared) * int64(os.Getpagesize())
		if reported := status.Nodes[0].Stored; reported > all/2 || process > all*3/4 {
			return fmt.Errorf("%d MiB, and %d by the status; %d MiB of values were deleted", process/mib, reported/mib, all/mib)
		}
		return nil
	})
}

// TestUlimitIsNotReportedAsCorruption starts a node within limits that are too small for it. It says which
// one to raise, and once that is done everything is there.
func TestUlimitIsNotReportedAsCorruption(t *testing.T) {
	t.Parallel()
	n := harness.StartDurable(t, "peer1")
	must(t, n.Put("k", "v"))
	must(t, n.Stop())
	for limit, remedy := range map[string]string{
		"ulimit -n 12": "raise the limit on open files",
		"ulimit -f 1":  "raise the limit on the size of files",
	} {
		got := harness.Shell(t, limit+`; exec "$0" "$@"`,
			"serve", "--name", "peer1", "--port", fmt.Sprint(n.Port), "--data-dir", n.DataDir)
		if got.Exit == 0 || !strings.Contains(got.Stderr, remedy) || strings.Contains(got.Stderr, "empty") {
			t.Errorf("%s: exit %d, %q; want a line that says %q", limit, got.Exit, got.Stderr, remedy)
		}
	}
	n.Restart()
	harness.VerifyValues(t, harness.Pairs{"k": "v"}, n)
}
