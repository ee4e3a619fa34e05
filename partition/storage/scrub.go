package storage

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/wal"
)

// The scrub reads files, not keys. A scan of keys would go through the block cache, and would skip filters and
// overwritten values, which a compaction still has to read. Tables never change and their numbers only rise, so one
// number says how far a pass has come. Tables that are written during a pass wait for the next one.

const (
	// scrubMeta is the name of the scrubState in the node's metadata. Earlier releases ignore it.
	scrubMeta = "scrub"
	// scrubSaveBytes is how much a pass reads before it saves its place. A smaller store is read whole after each start.
	scrubSaveBytes = 32 << 20
)

// scrubState outlives a restart.
type scrubState struct {
	// The running pass has yet to read the tables with numbers in (After, Through]. Both are 0 between passes.
	After   uint64    `json:"after"`
	Through uint64    `json:"through"`
	Ended   time.Time `json:"ended"`   // the last pass
	Damaged []string  `json:"damaged"` // the names of tables, which the pass may be beyond
}

var errDamagedBefore = errors.New("it was found damaged earlier")

// ScrubbedAt returns when Scrub has last finished, also before a restart. It is zero if it never has.
func (s *Store) ScrubbedAt() time.Time { return s.loadScrubState().Ended }

// Scrub verifies all of the store's files on the disk, or the rest of them if the last call was cut short. Damage is no
// error: Repair and Damage report it. A file that cannot be checked does not keep the others from it.
func (s *Store) Scrub(pace PaceFunc) error {
	d, onDisk := s.engine.(*diskEngine)
	if !onDisk {
		return nil
	}

	state := s.loadScrubState()
	err := errors.Join(s.scrubTables(d, &state, pace), d.scrubManifest(pace), d.scrubWAL(pace))
	if stopErr := pace(0); stopErr != nil {
		return stopErr
	}

	if err == nil {
		state.Ended = time.Now()
	}
	return errors.Join(err, s.saveScrubState(d, scrubState{Ended: state.Ended}))
}

func (s *Store) scrubTables(d *diskEngine, state *scrubState, pace PaceFunc) error {
	byPath, err := d.tableFiles()
	if err != nil || len(byPath) == 0 {
		return err
	}
	for _, name := range state.Damaged {
		d.suspectIfInUse(d.fs.PathJoin(d.dir, name), errDamagedBefore)
	}

	files := slices.SortedFunc(maps.Values(byPath), func(a, b tableFile) int { return cmp.Compare(a.number, b.number) })
	state.Through = cmp.Or(state.Through, files[len(files)-1].number)
	files = slices.DeleteFunc(files, func(f tableFile) bool { return f.number <= state.After || f.number > state.Through })

	unsaved := 0
	countAndPace := func(bytes int) error {
		unsaved += bytes
		return pace(bytes)
	}

	var firstErr error
	for _, file := range files {
		firstErr = cmp.Or(firstErr, d.scrubTable(file.path, countAndPace))
		if err := pace(0); err != nil {
			return err
		}

		if unsaved >= scrubSaveBytes && firstErr == nil {
			unsaved = 0
			state.After = file.number
			firstErr = s.saveScrubState(d, *state)
		}
	}
	return firstErr
}

func (d *diskEngine) scrubTable(path string, pace PaceFunc) error {
	err := d.checkTable(path, pace, func(c *tableCheck) error {
		return c.verifyData(func(_ block.Handle, cause error) { d.failure.suspectTable(path, cause) })
	})
	if !isDamage(err) {
		return err
	}
	d.suspectIfInUse(path, err)
	return nil
}

// suspectIfInUse is for a file that may be missing because a compaction has replaced it.
func (d *diskEngine) suspectIfInUse(path string, cause error) {
	d.failure.checkPath()
	if files, _ := d.tableFiles(); files[path].tables != nil {
		d.failure.suspectTable(path, cause)
	}
}

// scrubManifest finds the damage that would fail the next Open. Pebble does not read its manifest until then.
func (d *diskEngine) scrubManifest(pace PaceFunc) error {
	witness := d.failure.witness.Load()
	if witness == nil {
		return nil
	}

	path := d.fs.PathJoin(d.dir, witness.manifest)
	err := d.readUncached(path, pace, witness.verify)
	if d.failure.witness.Load().manifest != witness.manifest { // Pebble has begun a new one
		return nil
	}
	if !isDamage(err) {
		return err
	}

	d.failure.reportDamagedFile(path, err)
	d.failure.damage.permanent.Store(new(corruptStoreError("%s will fail the next start: %w", path, err)))
	return nil
}

// scrubWAL reads the newest WAL, which an idle node keeps for long. The memtable has the same writes, so a flush heals it.
func (d *diskEngine) scrubWAL(pace PaceFunc) error {
	logs, err := wal.Scan(wal.Dir{FS: d.fs, Dirname: d.dir})
	if err != nil || len(logs) == 0 {
		return err
	}
	newest := logs[len(logs)-1]
	_, path := newest.SegmentLocation(0)

	// A record is damaged if a later one says that it was synced. But it may have been written between the reads of the
	// two, so only a second reading that ends at the same place is proof.
	var ends [2]int64
	for i := range ends {
		err = d.readUncached(path, pace, func(file io.Reader) (err error) {
			ends[i], err = readRecords(newRecordReader(record.NewReader, file, newest.Num))
			return err
		})
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if !isDamage(err) {
			return err
		}
	}
	if ends[0] != ends[1] {
		return nil
	}

	d.failure.reportDamagedFile(path, err)
	return d.flushIfRoom()
}

// newRecordReader calls record.NewReader, which takes the WAL's number as a type that Pebble does not export.
func newRecordReader[N ~uint64](newReader func(io.Reader, N) *record.Reader, file io.Reader, number wal.NumWAL) *record.Reader {
	return newReader(file, N(number))
}

// readUncached calls read with the bytes that a file has now.
func (d *diskEngine) readUncached(path string, pace PaceFunc, read func(io.Reader) error) error {
	file, err := d.openUncached(path, pace)
	if err != nil {
		return err
	}
	defer file.Close()

	info, err := file.Stat()
	if err != nil {
		return err
	}
	return read(io.NewSectionReader(file, 0, info.Size()))
}

// loadScrubState returns the zero state if there is no readable one. Then the scrub starts over.
func (s *Store) loadScrubState() (state scrubState) {
	if text, _, _ := s.Meta(scrubMeta); json.Unmarshal(text, &state) != nil {
		return scrubState{}
	}
	return state
}

// saveScrubState needs no fsync, because a crash only makes the scrub repeat some work.
func (s *Store) saveScrubState(d *diskEngine, state scrubState) error {
	if !s.hasSpaceForUpkeep() {
		return nil
	}

	state.Damaged = nil
	for path, t := range s.failure.damage.cloneTables() {
		if t.isSuspect || t.extent != nil {
			state.Damaged = append(state.Damaged, d.fs.PathBase(path))
		}
	}
	text, err := json.Marshal(state)
	if err != nil {
		return err
	}

	// Behind a commit that hangs, wait here and not at Pebble's mutex, which would stop simulated time.
	s.indexMu.Lock()
	defer s.indexMu.Unlock()
	b := s.NewBatch()
	b.putMeta(map[string][]byte{scrubMeta: text})
	return b.apply(false)
}
