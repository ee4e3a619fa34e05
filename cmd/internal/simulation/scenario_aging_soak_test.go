//go:build soak

package simulation

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/bbolt"

	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/txn"
	"pipelinedht/tests/harness"
)

// Three nodes run ten rounds of the same work without a restart. Each round drives every size that docs/internals/storage.md
// lists under "What ages" to its bound. The sizes fluctuate, so the test compares the peaks of the first two rounds
// with the peaks of the last two. A size that leaked would be five times as large.
//
// The test is not parallel, because it measures the heap.
func TestResourceUsageStaysBoundedAsClusterAges(t *testing.T) {
	const rounds = 10
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		a := startAging(c, dir)

		var peaks []map[string]int64 // by round
		for round := range rounds {
			a.runRound(round)
			peaks = append(peaks, a.peaks)
			for _, size := range agingSizes {
				if !a.hasReachedBound[size.name] {
					t.Errorf("round %d: %s: the bound was not reached", round+1, size.name)
				}
			}
		}

		for _, name := range a.measured {
			young := max(peaks[0][name], peaks[1][name])
			old := max(peaks[rounds-2][name], peaks[rounds-1][name])
			note(t, "%-32s %9d at first, %9d in the end", name, young, old)

			maxGrowth := 3.0 // a peak depends on when Pebble flushes and compacts
			if name == heapBytes || name == goroutines {
				maxGrowth = 1.5
			}
			if float64(old) > maxGrowth*float64(young) {
				t.Errorf("%s: grew from %d to %d, want %v times as much at most", name, young, old, maxGrowth)
			}
		}

		start := a.machines.kill(a.machines.names)
		for _, name := range a.machines.names {
			start(name)
		}
		a.machines.expectCluster(a.values, a.machines.names...)
	})
}

// These are measured for all nodes together, at the end of each round.
const heapBytes, goroutines = "bytes of the heap", "goroutines"

// agingSize is something that a node keeps of its past.
type agingSize struct {
	name    string
	measure func(agingNode) extent
}

// extent is a measurement of an agingSize.
type extent struct {
	size, parts int64
	// oldest is the number or the time of its oldest part, which rises when the bound is enforced. It is 0 if unknown.
	oldest uint64
}

// add counts one more part.
func (e *extent) add(size int64, number uint64) {
	e.size += size
	e.parts++
	e.oldest = min(e.oldest, number)
}

func emptyExtent() extent { return extent{oldest: math.MaxUint64} }

// A start reads the first four of these.
var agingSizes = []agingSize{
	{"bytes of manifests", func(n agingNode) extent { return n.files("MANIFEST-", "") }},
	{"bytes of a WAL", agingNode.averageWAL},
	{"bytes of Raft's file", agingNode.raftFile},
	{"records in logs", agingNode.logs},
	{"bytes of tables", func(n agingNode) extent { return n.files("", ".sst") }},
	{"bytes of compacted logs", agingNode.compactedLogs},
	{"bytes of journals", agingNode.journals},
	{"receipts", agingNode.receipts},
	{"entries of the expiry index", agingNode.expiries},
	{"events", agingNode.events},
	{"backup marks", agingNode.backupMarks},
}

// aging is the workload, and what it has measured in the current round.
type aging struct {
	c        *cluster
	machines *machines
	backups  *backupChain
	random   *rand.Rand
	values   map[string]string // of the keys without a TTL

	measured        []string         // the keys of peaks, in order
	peaks           map[string]int64 // by node and size
	hasReachedBound map[string]bool  // by size, on the first node
	oldest          map[string]uint64
}

func startAging(c *cluster, dir string) *aging {
	c.partitions, c.shortLogs = 2, true
	m := newMachines(c, dir, "a", "b", "c")
	m.openAll(func(cfg *Config) { cfg.StoreMemory, cfg.ManifestBytes = 1536<<10, 512 })
	m.formCluster(m.names...)

	a := &aging{
		c: c, machines: m, backups: c.newBackupChain(""), random: rand.New(rand.NewPCG(1, 0)),
		values: make(map[string]string), oldest: make(map[string]uint64),
	}
	a.fillRaftState()
	a.backups.mustAdd("a")
	return a
}

// fillRaftState adds events and backup marks until the first ones have been pushed out.
func (a *aging) fillRaftState() {
	const maxSteps = 200
	n := a.node("a")
	fill := func(measure func() extent, step func()) {
		step()
		first := measure().oldest
		for i := 0; i < maxSteps && measure().oldest == first; i++ {
			step()
		}
	}

	fill(n.events, func() { a.withoutLastNode(func() {}) })
	fill(n.backupMarks, a.addBackupMark)
}

// addBackupMark does what a continuous backup does twice a day.
func (a *aging) addBackupMark() {
	time.Sleep(time.Millisecond) // the test tells marks apart by their times
	now := partition.Timestamp(time.Now().UnixMicro())
	harness.Must(a.c.t, a.c.node("a").Membership().Raft.AddBackupMark(a.c.ctx, a.random.Uint64(), now))
}

// withoutLastNode calls f while one node is down.
func (a *aging) withoutLastNode(f func()) {
	id := a.c.node("c").Membership().Record.Node
	heal := a.c.cutOff("c", "a", "b")
	a.c.eventually(time.Minute, "without c", func() error {
		m := a.c.node("a").Ring()
		if !m.IsDown(id) || slices.ContainsFunc(m.Rows, func(r partition.Row) bool { return slices.Contains(r.InSync, id) }) {
			return errors.New("the map counts on it")
		}
		return nil
	})

	f()
	heal()
	a.c.awaitOneMap(a.machines.names)
}

func (a *aging) runRound(round int) {
	a.peaks = make(map[string]int64)
	a.hasReachedBound = make(map[string]bool)
	a.measure()

	a.addBackupMark()
	a.write(fmt.Sprint(round, "-all"))
	a.withoutLastNode(func() { a.write(fmt.Sprint(round, "-two")) })

	// Receipts expire, and are swept within a minute.
	for end := time.Now().Add(txn.RetryWindow + 150*time.Second); time.Now().Before(end); {
		time.Sleep(30 * time.Second)
		a.backUp()
		a.measure()
	}

	runtime.GC()
	runtime.GC() // a sync.Pool keeps its content for one collection
	var heap runtime.MemStats
	runtime.ReadMemStats(&heap)
	a.record(heapBytes, int64(heap.HeapAlloc))
	a.record(goroutines, int64(runtime.NumGoroutine()))
}

// write overwrites the same keys as always, and adds keys that expire and transactions, whose names have the label. Keys are
// long, so that few writes fill journals and compacted logs.
func (a *aging) write(label string) {
	const steps, keysPerStep = 12, 40
	const transfersPerStep = 10 // enough for the primaries to allocate their filters of receipts in the first round
	padding := strings.Repeat("-", 250)

	for step := range steps {
		for i := range keysPerStep {
			key := fmt.Sprint(step, "-", i, padding)
			a.values[key] = contentOf(a.randomText(400))
			a.c.put("a", key, a.values[key])
		}

		a.c.send("b", "PUT", fmt.Sprint("/db/session-", label, "-", step, "?ttl=10"), "v")
		a.c.send("b", "PUT", fmt.Sprint("/db/kept-", step, "?ttl=10"), "v")
		a.c.send("b", "PUT", fmt.Sprint("/db/kept-", step), "v") // this leaves a stale entry in the expiry index

		transfer := []string{addLine(fmt.Sprint("account-", step), 1), addLine(fmt.Sprint("account-", step+1), -1)}
		for i := range transfersPerStep {
			_, err := a.c.atomic("b", transfer, "Idempotency-Key", fmt.Sprint("transfer-", label, "-", step, "-", i))
			harness.Must(a.c.t, err)
		}

		time.Sleep(2500 * time.Millisecond) // logs keep the records of 2 s
		if step%4 == 0 {
			a.backUp()
		}
		a.measure()
	}
}

func (a *aging) randomText(length int) string {
	text := make([]byte, length)
	for i := range text {
		text[i] = byte('a' + a.random.IntN(26))
	}
	return string(text)
}

// backUp adds a restore point, and tells the cluster, as dht backup does.
func (a *aging) backUp() {
	a.backups.mustAdd("a")
	a.c.send("a", "PUT", "/dht/last-backup?every=30s&at="+time.Now().UTC().Format(time.RFC3339), "")
}

func (a *aging) measure() {
	synctest.Wait() // so that no file is being written
	for i, name := range a.machines.names {
		n := a.node(name)
		a.record(name+": files of the store", int64(len(n.fileNames())))

		for _, size := range agingSizes {
			e := size.measure(n)
			a.record(name+": "+size.name, e.size)
			if i > 0 {
				continue
			}

			if before := a.oldest[size.name]; before != 0 && e.oldest > before {
				a.hasReachedBound[size.name] = true
			}
			a.oldest[size.name] = e.oldest
		}
	}
}

func (a *aging) record(name string, size int64) {
	if !slices.Contains(a.measured, name) {
		a.measured = append(a.measured, name)
	}
	a.peaks[name] = max(a.peaks[name], size)
}

// agingNode measures a running node.
type agingNode struct {
	*Node
	c    *cluster
	disk *disk
}

func (a *aging) node(name string) agingNode {
	return agingNode{a.c.node(name), a.c, a.machines.disk(name)}
}

func (n agingNode) fileNames() []string {
	names, err := n.disk.files.List(datadir.StoreDir(n.DataDir()))
	harness.Must(n.c.t, err)
	return names
}

// files measures the store's files whose names are a number between a prefix and a suffix.
func (n agingNode) files(prefix, suffix string) extent {
	e := emptyExtent()
	for _, name := range n.fileNames() {
		number, err := strconv.ParseUint(strings.TrimSuffix(strings.TrimPrefix(name, prefix), suffix), 10, 64)
		if err != nil {
			continue
		}

		info, err := n.disk.files.Stat(filepath.Join(datadir.StoreDir(n.DataDir()), name))
		harness.Must(n.c.t, err)
		e.add(info.Size(), number)
	}
	return e
}

// averageWAL leaves their number to the count of all files. Pebble keeps up to five for reuse, as many as it has once needed.
func (n agingNode) averageWAL() extent {
	e := n.files("", ".log")
	e.size /= e.parts
	return e
}

// raftFile returns the bytes that Raft's file uses, and the index of its first entry. It reads a copy, because the node has
// locked the file.
func (n agingNode) raftFile() (e extent) {
	t := n.c.t
	content, err := os.ReadFile(filepath.Join(datadir.RaftDir(n.DataDir(), n.Membership().Record.Generation), string(raftFiles)))
	harness.Must(t, err)
	path := n.DataDir() + ".raft-copy"
	harness.Must(t, os.WriteFile(path, content, 0o600))

	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true})
	harness.Must(t, err)
	defer db.Close()
	harness.Must(t, db.View(func(tx *bbolt.Tx) error {
		e.size = tx.Size()
		if index, _ := tx.Bucket([]byte("logs")).Cursor().First(); index != nil {
			e.oldest = binary.BigEndian.Uint64(index)
		}
		return nil
	}))
	return e
}

// replicas adds up the sizes in all replicas. The oldest part is that of the first, since sequences of different partitions
// cannot be compared.
func (n agingNode) replicas(measure func(storage.Replica, *extent) error) (all extent) {
	for i, r := range n.c.storedReplicas(n.Name()) {
		e := emptyExtent()
		harness.Must(n.c.t, measure(r, &e))
		all.size += e.size
		if i == 0 {
			all.oldest = e.oldest
		}
	}
	return all
}

func (n agingNode) logs() extent {
	return n.replicas(func(r storage.Replica, e *extent) error {
		return n.Store().Log(r.Slot, r.Position.LogStart-1, func(record partition.LogRecord) bool {
			e.add(1, uint64(record.ID.Seq))
			return true
		})
	})
}

// compactedLogs tells the oldest part only while a replica is away. Afterwards all is dropped, whatever its size.
func (n agingNode) compactedLogs() extent {
	return n.replicas(func(r storage.Replica, e *extent) error {
		*e = extent{size: r.Position.Compacted.Bytes}
		if row := n.Ring().Rows[r.Partition]; len(row.InSync) < len(row.Target) {
			e.oldest = uint64(r.Position.History().LogStart)
		}
		return nil
	})
}

// journals tells the oldest part only if another follows it, because the last block is extended at each trim of the log.
func (n agingNode) journals() extent {
	return n.replicas(func(r storage.Replica, e *extent) error {
		err := n.Store().JournalBlocks(r.Slot, 0, func(last partition.Seq, block []byte) bool {
			e.add(int64(len(block)), uint64(last))
			return true
		})
		if e.parts < 2 {
			e.oldest = 0
		}
		return err
	})
}

func (n agingNode) receipts() extent {
	return n.replicas(func(r storage.Replica, e *extent) error {
		return n.Store().Hidden(r.Slot, []byte(txn.ReceiptPrefix), nil, func(_ []byte, receipt partition.Record) bool {
			e.add(1, uint64(receipt.Expires))
			return true
		})
	})
}

func (n agingNode) expiries() extent {
	return n.replicas(func(r storage.Replica, e *extent) error {
		return n.Store().Expiries(r.Slot, storage.Expiry{}, partition.MaxCount, func(at partition.Time, _ []byte) (bool, error) {
			e.add(1, uint64(at))
			return true, nil
		})
	})
}

func (n agingNode) events() extent {
	e := emptyExtent()
	for _, event := range n.Membership().Raft.History() {
		e.add(1, uint64(event.Version))
	}
	return e
}

func (n agingNode) backupMarks() extent {
	e := emptyExtent()
	for _, mark := range n.Membership().Raft.BackupMarks() {
		e.add(1, uint64(mark.At))
	}
	return e
}
