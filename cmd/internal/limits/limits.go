// Package limits says what a node may take from its machine: memory, open files and disk space.
package limits

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
	"pipelinedht/partition/storage"
)

// Memory is how a node divides the memory that its process may take, in bytes.
//
//	part                                                       no limit   8 GiB   512 MiB   256 MiB
//	store     blocks and memtables of a store on disk      1/16 machine    1856        64        32
//	          or all records of one in memory                  no limit    4096       256       128
//	clients   large values that clients send and get            256 MiB     256       128        64
//	peers     large values that other nodes send; the same      256 MiB     256        64        32
//	          again for those that they get
//
// The rest is for the buffers through which a large value goes into the store, for small values, connections
// and garbage. Each part lets in one value, however large it is.
type Memory struct {
	limit                 int64 // of the process; math.MaxInt64: there is none
	Store, Clients, Peers int64 // 0: no limit
}

// NewMemory divides what this process may take. inMemory says that the node has no data directory.
func NewMemory(inMemory bool) Memory { return divide(memoryLimit(), machineMemory(), inMemory) }

const (
	// largeValueBytes is the most that each of the three parts for large values gets.
	largeValueBytes = 256 << 20
	// Without a limit a store on disk gets machineShare of the machine's memory, and leastStore at least.
	machineShare = 16
	leastStore   = 96 << 20
)

// divide is NewMemory. machine is 0 if it is not known.
//
// The block cache is in Go's heap, so the garbage collector takes as much memory again. That is why a store on
// disk gets no more than a quarter of what large values leave. The system caches its files in the rest.
func divide(limit, machine int64, inMemory bool) Memory {
	m := Memory{limit: limit, Clients: min(limit/4, largeValueBytes), Peers: min(limit/8, largeValueBytes)}
	m.Store = max(limit/8, (limit-3*largeValueBytes)/4)
	if limit == math.MaxInt64 || machine != 0 && limit > machine {
		m.Store = max(machine/machineShare, leastStore)
	}
	if inMemory {
		m.Store = limit / 2
	}
	if inMemory && limit == math.MaxInt64 {
		m.Store = 0
	}
	return m
}

// memoryLimit returns how many bytes this process may take. This is the lowest of GOMEMLIMIT and the limits
// of its cgroups, as containers and services have them. math.MaxInt64 means no limit.
var memoryLimit = sync.OnceValue(func() int64 {
	limit := debug.SetMemoryLimit(-1)             // only reads it
	groups, _ := os.ReadFile("/proc/self/cgroup") // nothing but on Linux
	for line := range strings.Lines(string(groups)) {
		limit = min(limit, cgroupLimit("/sys/fs/cgroup", strings.TrimSpace(line)))
	}
	return limit
})

// machineMemory returns how many bytes of memory the machine has; 0 if that is not known.
var machineMemory = sync.OnceValue(func() int64 {
	info, _ := os.ReadFile("/proc/meminfo") // nothing but on Linux
	var kibibytes int64
	if _, err := fmt.Sscanf(string(info), "MemTotal: %d kB", &kibibytes); err != nil {
		return 0
	}
	return kibibytes << 10
})

// cgroupLimit returns the lowest memory limit for a line of /proc/self/cgroup, such as
// "0::/system.slice/dht.service", or "4:memory:/docker/1f" of cgroups version 1. In a container, this may be
// the path on the host. Then only the root can be found here, and it is the container's.
func cgroupLimit(root, line string) int64 {
	limit := int64(math.MaxInt64)
	fields := strings.SplitN(line, ":", 3)
	if len(fields) < 3 {
		return limit
	}
	files := []string{"memory.max", "memory.high"} // above the second one the system slows the process down
	switch fields[1] {
	case "":
	case "memory":
		root, files = path.Join(root, "memory"), []string{"memory.limit_in_bytes"}
	default:
		return limit
	}
	for group := path.Join("/", fields[2]); ; group = path.Dir(group) {
		for _, file := range files {
			text, _ := os.ReadFile(path.Join(root, group, file))
			// "max" means no limit. So does the highest number of whole pages, in cgroups version 1.
			if bytes, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil && bytes < math.MaxInt64>>1 {
				limit = min(limit, bytes)
			}
		}
		if group == "/" {
			return limit
		}
	}
}

// A process can keep a limit that has room for 16 values of the largest size, because one value takes six
// times its size on its way into the store. leastMemory is what the process needs for small values.
const (
	valuesInLimit = 16
	leastMemory   = 64 << 20
)

// Check warns of a limit that the process cannot keep.
func (m Memory) Check(log *slog.Logger, largest int) {
	if least := int64(max(valuesInLimit*largest, leastMemory)); m.limit < least {
		log.Warn("the memory limit is too low for the largest values, so the process may exceed it: raise it, or give a "+
			"smaller --max-value", "limit", m.limit, "least", least, "largest_value", largest)
	}
	info, _ := debug.ReadBuildInfo()
	if m.limit != math.MaxInt64 && info != nil && slices.Contains(info.Settings, debug.BuildSetting{Key: "CGO_ENABLED", Value: "1"}) {
		log.Warn("this program was built with cgo, whose allocations ignore the memory limit: build it with make, or with CGO_ENABLED=0")
	}
}

// ForStore returns o with the memory and the open files that the store may take. cache is the size of the block
// cache that the user wants; 0: what the memory allows.
func (m Memory) ForStore(o storage.Options, cache int) storage.Options {
	o.Memory, o.CacheBytes, o.OpenFiles = m.Store, int64(cache), tableFiles(openFileLimit())
	if o.CacheBytes > m.limit/3 {
		o.Logger.Warn("the block cache takes more than a third of the memory limit, so the process may exceed it, or spend "+
			"its time collecting garbage: give a smaller --cache-size", "cache", cache, "limit", m.limit)
	}
	return o
}

// LimitGo sets the limit of Go's garbage collector, so that the process stays below its own limit. outside is
// how many bytes of the process Go does not manage. A tenth is left for the program's own pages, and for what
// the system holds for connections.
func (m Memory) LimitGo(outside uint64) {
	if m.limit == math.MaxInt64 {
		return
	}
	wanted := max(m.limit-m.limit/10-int64(outside), m.limit/4) // with less it would do nothing but collect
	if now := debug.SetMemoryLimit(-1); wanted < now-m.limit/32 || wanted > now+m.limit/32 {
		debug.SetMemoryLimit(wanted) // which stops everything for a moment
	}
}

type Use struct {
	Used  uint64 `json:"used,omitempty"`  // absent where the system does not tell
	Limit int64  `json:"limit,omitempty"` // absent: there is none
}

func (m Memory) Use() (u Use) {
	if m.limit != math.MaxInt64 {
		u.Limit = m.limit
	}
	statm, _ := os.ReadFile("/proc/self/statm") // nothing but on Linux
	if fields := strings.Fields(string(statm)); len(fields) > 1 {
		pages, _ := strconv.ParseUint(fields[1], 10, 64)
		u.Used = pages * uint64(os.Getpagesize())
	}
	return u
}

// ownFiles is how many open files a node needs beside its clients' connections. It needs them for tables and
// logs of the store, for Raft's file, and for connections to other nodes. Without these files, the store
// fails and the node ends. One client too many only costs an idle client its connection.
const ownFiles = 1024

// leastTables of ownFiles are for the store's tables. 100 GB are some 2,500 tables, and a read of one that is
// not open costs several times as much. So the store also gets a quarter of the files beyond plentyOfFiles.
const leastTables, mostTables, plentyOfFiles = 512, 16384, 8192

// tableFiles returns how many tables the store may keep open.
func tableFiles(files uint64) int {
	return int(min(leastTables+(max(files, plentyOfFiles)-plentyOfFiles)/4, mostTables))
}

// openFileLimit returns how many files this process may have open; 0 if that is not known. Go has raised the
// soft limit to the hard one at the start.
func openFileLimit() uint64 {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0
	}
	return uint64(limit.Cur)
}

// connectionsWithin returns how many clients may connect. All wanted clients may connect if ownFiles and
// the store's further tables remain. Where there are very few files, clients get one in eight.
func connectionsWithin(files uint64, wanted int) int {
	if files == 0 {
		return wanted
	}
	room := max(files/8, 1)
	if files > ownFiles {
		room = max(room, files-ownFiles-uint64(tableFiles(files)-leastTables))
	}
	return int(min(room, uint64(wanted)))
}

// A connection takes connectionBytes while its client sends or reads slowly, and waitingBytes while it waits
// for a key. All busy ones may take a quarter of the memory limit, and all waiting ones an eighth.
const connectionBytes, waitingBytes = 64 << 10, 24 << 10

// ForClients returns what clients may use up at most, with the memory and open files that the process may
// have. limits is what they get where there is enough.
func (m Memory) ForClients(limits kv.Limits, log *slog.Logger) kv.Limits {
	within := func(wanted int, most int64) int { return int(max(min(int64(wanted), most), 1)) } // 0 would stand for the default
	limits.LargeBytes = within(limits.LargeBytes, m.Clients)
	limits.Connections = within(limits.Connections, m.limit/4/connectionBytes)
	limits.Waiting = within(limits.Waiting, m.limit/8/waitingBytes)
	wanted := limits.Connections
	all := connectionsWithin(openFileLimit(), limits.Connections+limits.Waiting)
	limits.Waiting = min(limits.Waiting, max(all-limits.Connections, all/4, 1))
	limits.Connections = min(limits.Connections, max(all-limits.Waiting, 1))
	if limits.Connections < wanted {
		log.Warn("few clients can connect: raise the limit of open files (ulimit -n)",
			"clients", limits.Connections, "files", openFileLimit())
	}
	return limits
}

const (
	// maxReserve says which share of the disk is kept free at most: one eighth.
	maxReserve = 8
	// diskInterval is how often the node looks up the free space, which takes microseconds. fillingInterval
	// is for less than four times the reserve, because disks and memory fill by hundreds of MiB a second.
	diskInterval, fillingInterval = 250 * time.Millisecond, 25 * time.Millisecond
	// reclaimInterval is how often the store is asked to give back the space of deleted data.
	reclaimInterval = 2 * time.Second
	// After such work the store is left alone for reclaimPause times as long, so that it takes 2 % of the time.
	// maxReclaimPause keeps a long compaction from holding up the next one for hours. A full node does not pause.
	reclaimPause    = 50
	maxReclaimPause = time.Minute
)

// Disk compares the free disk space with the reserve. If less is free, the node is full. It takes no new
// values then, so that there is room for Raft, for deletes, and for handing over to other nodes. It stays
// full until a quarter of the reserve more is free. Otherwise it would change with every file that the store
// writes or deletes.
//
// A node in memory whose process has a limit is watched in the same way. Its disk is the memory for records.
type Disk struct {
	store    *storage.Store
	reserve  int64  // below 0 means none
	where    string // the data are, for people
	memory   Memory
	log      *slog.Logger
	space    atomic.Pointer[Space] // nil if there is no disk, and no limit
	outdated atomic.Bool           // the node is full of data that others have deleted; see Reclaim
}

// Space is what was found last, in bytes.
type Space struct {
	Free     uint64 `json:"free"`
	Total    uint64 `json:"total"`
	Reserve  uint64 `json:"reserve"`
	ReadOnly bool   `json:"read_only"` // the node is full
}

// OpenDisk looks how much space there is for the store, which is in dir, or in memory. reserve is how many
// bytes must stay free on a disk.
func OpenDisk(store *storage.Store, dir string, reserve int, memory Memory, log *slog.Logger) (*Disk, error) {
	d := &Disk{store: store, reserve: int64(reserve), where: dir, memory: memory, log: log}
	if store.InMemory() {
		d.reserve, d.where = math.MaxInt64, "the memory for records" // the flag is not about memory
	}
	_, err := d.update()
	if s := d.Space(); s != nil && !store.InMemory() && d.reserve > int64(s.Reserve) {
		log.Info("the reserve is never more than an eighth of the disk", "reserve", s.Reserve, "wanted", d.reserve)
	}
	return d, err
}

// Space returns what was found last; nil if there is no disk, and no limit.
func (d *Disk) Space() *Space { return d.space.Load() }

// Stored returns how many bytes the data take, on disk or in memory.
func (d *Disk) Stored() uint64 {
	disk, memory := d.store.Sizes()
	if d.store.InMemory() {
		return memory
	}
	return disk
}

// update looks up how much space is free. changed reports whether the node has become full, or is no longer
// full.
func (d *Disk) update() (changed bool, err error) {
	free, total, err := d.store.Space()
	if err != nil || total == math.MaxUint64 {
		return false, err
	}
	s := Space{Free: free, Total: total}
	if d.reserve > 0 {
		s.Reserve = min(uint64(d.reserve), total/maxReserve)
	}
	wasFull := d.isFull()
	wanted := s.Reserve
	if wasFull {
		wanted = s.enough()
	}
	s.ReadOnly = free < wanted
	d.space.Store(&s)
	return s.ReadOnly != wasFull, nil
}

// enough is how much must be free until a node that was full takes new values again.
func (s *Space) enough() uint64 { return s.Reserve + s.Reserve/4 }

func (d *Disk) isFull() bool {
	s := d.space.Load()
	return s != nil && s.ReadOnly
}

// takesCopies reports whether other nodes may send copies. New copies take the place of outdated ones, which
// are deleted first. A disk needs some room for that, and half of the reserve is enough. Memory is free at
// once, so a node in memory can do that even if it has no room left.
func (d *Disk) takesCopies() bool {
	s := d.space.Load()
	return s == nil || !s.ReadOnly || d.outdated.Load() && (d.store.InMemory() || s.Free > s.Reserve/2)
}

// Watch tells the copies whether the node is full, until ctx ends.
func (d *Disk) Watch(ctx context.Context, setFull func(bool)) {
	failing := false
	for s := d.Space(); s != nil; s = d.Space() {
		setFull(!d.takesCopies())
		interval := diskInterval
		if d.store.InMemory() {
			d.memory.LimitGo(s.Total - s.Free)
		}
		if s.Free < 4*s.Reserve && !s.ReadOnly {
			interval = fillingInterval
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(interval):
		}
		changed, err := d.update()
		if err != nil && !failing {
			d.log.Error("cannot read the free disk space", "error", err)
		}
		failing = err != nil
		switch s := d.Space(); {
		case !changed:
		case s.ReadOnly:
			d.log.Error("nearly full: this node takes no new values until there is more space",
				"where", d.where, "free", s.Free, "reserve", s.Reserve)
		default:
			d.log.Info("there is space again", "where", d.where, "free", s.Free)
		}
	}
}

// Reclaim asks the store, again and again, to give back the space or memory of deleted data, until ctx ends.
// If the node is full, isOutdated says whether other nodes have deleted much of what it stores.
func (d *Disk) Reclaim(ctx context.Context, isOutdated func(stored uint64) bool) {
	ticker := time.NewTicker(reclaimInterval)
	defer ticker.Stop()
	failing := false
	var next time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		begun := time.Now()
		if begun.Before(next) && !d.isFull() {
			d.outdated.Store(false)
			continue
		}
		err := d.store.Reclaim(ctx, d.isFull())
		if !d.store.InMemory() {
			next = time.Now().Add(min(reclaimPause*time.Since(begun), maxReclaimPause))
		}
		if err != nil && ctx.Err() == nil && !failing {
			d.log.Warn("the space of deleted data is not reclaimed yet: retrying", "error", err)
		}
		failing = err != nil
		d.outdated.Store(d.isFull() && isOutdated(d.Stored()))
	}
}

func (d *Disk) Err() error {
	s := d.Space()
	if s == nil || !s.ReadOnly {
		return nil
	}
	remedy := fmt.Sprintf("make space, or start it with a --disk-reserve below %d MiB", s.Reserve>>20)
	if d.store.InMemory() {
		remedy = "delete keys, or start it with a higher memory limit, of which half is for records (GOMEMLIMIT, or the limit of its container)"
	}
	return fmt.Errorf("%w: this node takes no new values until %d MiB are free in %s, and now there are %d; %s",
		partition.ErrUnavailable, (s.enough()+1<<20-1)>>20, d.where, s.Free>>20, remedy)
}

// WithRemedy adds to an error what to do about a limit of the file system. The numbers of the system alone
// mislead. For example, "no space left" also means that there may be no more files. None of these errors
// means damage, so no user should empty the directory.
func WithRemedy(err error) error {
	if errors.Is(err, storage.ErrLocked) { // a lock is refused with EACCES, too
		return err
	}
	const localDisk = "keep the data on a local disk, since this file system cannot lock, map or sync files as a database needs it"
	remedies := []struct {
		number syscall.Errno
		remedy string
	}{
		{syscall.ENOSPC, "make space on the disk, or, if df shows some, remove files: df -i shows the free inodes"},
		{syscall.EDQUOT, "the user's disk quota is used up: raise the quota, or remove files of that user"},
		{syscall.EFBIG, "raise the limit on the size of files (ulimit -f)"},
		{syscall.EMFILE, "raise the limit on open files (ulimit -n)"},
		{syscall.ENFILE, "the whole machine has too many open files: raise fs.file-max"},
		{syscall.EROFS, "mount the disk writable; if it was, the system found an error on it: see its log"},
		{syscall.EACCES, "let the user that runs dht read and write the directory and all files in it"},
		{syscall.EPERM, "let the user that runs dht read and write the directory and all files in it"},
		// These come from shared folders of virtual machines, and from some network file systems.
		{syscall.EINVAL, localDisk},
		{syscall.ENODEV, localDisk},
		{syscall.ENOLCK, localDisk},
		{syscall.ENOTSUP, localDisk},
	}
	for _, r := range remedies {
		if errors.Is(err, r.number) {
			return fmt.Errorf("%w: the data is not damaged; %s, and start the node again", err, r.remedy)
		}
	}
	return err
}
