package storage

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/sstable/block"
)

// The scrub verifies files instead of scanning keys. A key scan would go through the block cache, and would skip filter
// blocks and overwritten values, which compactions still have to read. Sstables are immutable and their file numbers
// only increase, so a single number records the progress of a pass. Sstables written during a pass are verified in the
// next pass.
//
// The scrub skips the WAL, which is needed only after a crash or a shutdown without a flush, and whose writes the other
// replicas also have.

const (
	// scrubMeta is the name of the scrubState in the node's metadata. Earlier releases ignore it.
	scrubMeta = "scrub"
	// scrubSaveBytes is the number of bytes that a pass reads between saves of its progress. In a smaller store, an
	// interrupted pass starts over.
	scrubSaveBytes = 32 << 20
)

// scrubState is the scrub's progress, which is stored so that it survives restarts.
type scrubState struct {
	// The running pass has yet to read the tables with numbers in (After, Through]. Both are 0 between passes.
	After   uint64    `json:"after"`
	Through uint64    `json:"through"`
	Ended   time.Time `json:"ended"`   // when the last pass finished
	Damaged []string  `json:"damaged"` // corrupt sstables, which a resumed pass might not revisit
}

var errKnownCorrupt = errors.New("the file was found to be corrupt earlier")

// ScrubbedAt returns when Scrub last finished, or zero if it never has. The time survives restarts.
func (s *Store) ScrubbedAt() time.Time { return s.loadScrubState().Ended }

// Scrub verifies the sstables and the manifest on disk, resuming the previous pass if it was interrupted. Corruption is
// reported by Repair and Corruption, not as an error. If one file cannot be checked, Scrub still checks the others.
func (s *Store) Scrub(pace PaceFunc) error {
	d, onDisk := s.engine.(*diskEngine)
	if !onDisk {
		return nil
	}

	state := s.loadScrubState()
	err := errors.Join(s.scrubTables(d, &state, pace), d.scrubManifest(pace))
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
		d.suspectIfInUse(d.fs.PathJoin(d.dir, name), errKnownCorrupt)
	}

	files := slices.SortedFunc(maps.Values(byPath), func(a, b tableFile) int { return cmp.Compare(a.number, b.number) })
	state.Through = cmp.Or(state.Through, files[len(files)-1].number)
	files = slices.DeleteFunc(files, func(f tableFile) bool { return f.number <= state.After || f.number > state.Through })

	unsavedBytes := 0
	countAndPace := func(bytes int) error {
		unsavedBytes += bytes
		return pace(bytes)
	}

	var firstErr error
	for _, file := range files {
		firstErr = cmp.Or(firstErr, d.scrubTable(file.path, countAndPace))
		if err := pace(0); err != nil {
			return err
		}

		if unsavedBytes >= scrubSaveBytes && firstErr == nil {
			unsavedBytes = 0
			state.After = file.number
			firstErr = s.saveScrubState(d, *state)
		}
	}
	return firstErr
}

func (d *diskEngine) scrubTable(path string, pace PaceFunc) error {
	// If the file now verifies, clear only the corruption that was known before this check began. Corruption reported
	// later may be in a block that was already checked.
	isIntactAgain := d.failure.damage.has(path)
	err := d.checkTable(path, pace, func(c *tableCheck) error {
		return c.verifyData(func(_ block.Handle, cause error) {
			isIntactAgain = false
			d.failure.suspectTable(path, cause)
		})
	})
	if isCorruption(err) {
		d.suspectIfInUse(path, err)
		return nil
	}

	if err == nil && isIntactAgain {
		d.failure.damage.setExtent(path, nil)
	}
	return err
}

// suspectIfInUse marks an sstable as suspect, unless a compaction has made it obsolete. An obsolete file is expected to
// be missing.
func (d *diskEngine) suspectIfInUse(path string, cause error) {
	d.failure.checkPath()
	if files, _ := d.tableFiles(); files[path].tables != nil {
		d.failure.suspectTable(path, cause)
	}
}

// scrubManifest checks the manifest for corruption that would fail the next Open. Pebble does not read the manifest
// until then.
func (d *diskEngine) scrubManifest(pace PaceFunc) error {
	witness := d.failure.witness.Load()
	if witness == nil {
		return nil
	}

	path := d.fs.PathJoin(d.dir, witness.manifest)
	err := d.readUncached(path, pace, witness.verify)
	if err == nil || !d.failure.isCurrentManifest(witness.manifest) {
		d.failure.damage.manifest.Store(nil)
		return nil
	}
	if !isCorruption(err) {
		return err
	}

	d.failure.reportCorruptFile(path, err)
	d.failure.damage.manifest.Store(&corruptManifest{witness.manifest, corruptStoreError("%s will prevent the node from "+
		"starting again: %w", path, err)})
	return nil
}

// readUncached calls read with a file's current contents, bypassing the page cache where possible.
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
	if !s.hasSpaceForMaintenance() {
		return nil
	}

	state.Damaged = nil
	for path := range s.failure.damage.cloneTables() {
		if s.failure.damage.has(path) {
			state.Damaged = append(state.Damaged, d.fs.PathBase(path))
		}
	}
	text, err := json.Marshal(state)
	if err != nil {
		return err
	}

	// If a commit hangs, block on indexMu instead of Pebble's mutex. Blocking on a sync.Mutex would stop simulated time
	// in tests.
	s.indexMu.Lock()
	defer s.indexMu.Unlock()
	b := s.NewBatch()
	b.putMeta(map[string][]byte{scrubMeta: text})
	return b.apply(false)
}
