package raftfix

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// openUnsynced opens a store whose further commits need no fsync.
func openUnsynced(t *testing.T, path string) (*Store, error) {
	s, err := OpenStore(path, noFatal(t))
	if err == nil {
		databaseOf(s.inner.(*raftboltdb.BoltStore)).NoSync = true
	}
	return s, err
}

// The first bytes of a page hold its header and first elements, most of which no checksum covers.
func TestBitFlipInPageIsDetectedOrHarmless(t *testing.T) {
	const checkedBytes = 72
	path := populatedStore(t)
	whole, err := os.ReadFile(path)
	harness.Must(t, err)
	rng := rand.New(rand.NewPCG(soak.Seed(t), 0))

	for page := metaPages * os.Getpagesize(); page < len(whole); page += os.Getpagesize() {
		isUnused := whole[page] == 0
		for bit := 0; bit < 8*checkedBytes && !isUnused; bit += 1 + rng.IntN(soak.Size(96, 4)) {
			damaged := bytes.Clone(whole)
			damaged[page+bit/8] ^= 1 << (bit % 8)
			harness.Must(t, os.WriteFile(path, damaged, 0o600))

			if err := usePopulated(t, path); err != nil {
				t.Fatalf("bit %d of the page at %d: %v", bit, page, err)
			}
		}
	}
}

// usePopulated exercises a corrupted file from populatedStore. It returns nil if the corruption is detected before use,
// or has no effect.
func usePopulated(t *testing.T, path string) error {
	s, err := openUnsynced(t, path)
	if errors.Is(err, ErrCorrupt) {
		return nil
	}
	if err != nil {
		return err
	}
	defer s.Close()
	if s.Verify() != nil {
		return nil
	}

	_, err = s.GetUint64(keyTerm)
	err = errors.Join(err, s.Set([]byte("k"), []byte("v")), s.DeleteRange(51, 55), s.Verify())
	for index := uint64(56); index <= 100 && err == nil; index++ {
		err = s.GetLog(index, new(raft.Log))
	}
	return err
}

func TestVerifyDetectsCorruptElementCountInLastLogPage(t *testing.T) {
	path := populatedStore(t)
	s, err := OpenStore(path, noFatal(t))
	harness.Must(t, err)
	defer s.Close()

	content, err := os.ReadFile(path)
	harness.Must(t, err)
	for page := range slices.Chunk(content, os.Getpagesize()) {
		if bytes.Contains(page, []byte("command 100")) {
			page[10]-- // the page's element count
		}
	}
	harness.Must(t, os.WriteFile(path, content, 0o600))

	if err := s.Verify(); !errors.Is(err, ErrCorrupt) {
		t.Errorf("got %v", err)
	}
}

func TestVerifySucceedsDuringConcurrentCommits(t *testing.T) {
	path := filepath.Join(t.TempDir(), "raft.db")
	s, err := openUnsynced(t, path)
	harness.Must(t, err)
	rng := rand.New(rand.NewPCG(soak.Seed(t), 0))

	var isOver atomic.Bool
	var scrub sync.WaitGroup
	scrub.Go(func() {
		for !isOver.Load() {
			if err := s.Verify(); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for range soak.Size(200, 2000) {
		if err := errors.Join(changeAtRandom(s, rng), databaseOf(s.inner.(*raftboltdb.BoltStore)).View(verifyPages)); err != nil {
			t.Error(err)
			break
		}
	}
	isOver.Store(true)
	scrub.Wait()

	harness.Must(t, errors.Join(s.Close(), verifyClosedFile(path)))
}

// changeAtRandom appends entries, deletes some at either end of the log or all, or sets a value of up to several pages.
func changeAtRandom(s *Store, rng *rand.Rand) error {
	first, last, err := s.indexRange()
	if err != nil {
		return err
	}
	someIndex := first + rng.Uint64N(last-first+1)
	someBytes := func() []byte { return make([]byte, rng.IntN(1<<rng.IntN(15))) }

	switch rng.IntN(16) {
	case 0:
		return s.DeleteRange(first, someIndex)
	case 1:
		return s.DeleteRange(someIndex, last)
	case 2:
		return s.DeleteRange(first, last)
	case 3, 4, 5:
		return s.Set([]byte{byte(rng.IntN(5))}, someBytes())
	}

	entries := make([]*raft.Log, 1+rng.IntN(60))
	for i := range entries {
		entries[i] = &raft.Log{Index: last + 1 + uint64(i), Data: someBytes()}
	}
	return s.StoreLogs(entries)
}

// bbolt would silently fall back to the older meta page, and lose a vote or acknowledged entries.
func TestVerifyRejectsCorruptNewestMetaPage(t *testing.T) {
	path := populatedStore(t)
	whole, err := os.ReadFile(path)
	harness.Must(t, err)
	pageBytes := os.Getpagesize()
	newer, older := pageHeaderBytes, pageBytes+pageHeaderBytes
	if native.Uint64(whole[newer+48:]) < native.Uint64(whole[older+48:]) {
		newer, older = older, newer
	}

	verifyAfter := func(damage func(file []byte)) error {
		damaged := bytes.Clone(whole)
		damage(damaged)
		harness.Must(t, os.WriteFile(path, damaged, 0o600))
		return verifyClosedFile(path)
	}

	for bit := range 8 * metaBytes {
		if err := verifyAfter(func(file []byte) { file[newer+bit/8] ^= 1 << (bit % 8) }); !errors.Is(err, ErrCorrupt) {
			t.Errorf("bit %d of the newer page: got %v", bit, err)
		}
		if err := verifyAfter(func(file []byte) { file[older+bit/8] ^= 1 << (bit % 8) }); err != nil {
			t.Errorf("bit %d of the older page, which nothing needs: got %v", bit, err)
		}
	}
	if err := verifyAfter(func(file []byte) { clear(file[newer:][:metaBytes]) }); !errors.Is(err, ErrCorrupt) {
		t.Errorf("with zeros for the newer page: got %v", err)
	}

	beforeOlder := native.Uint64(whole[older+48:]) - 1
	if err := verifyAfter(func(file []byte) { native.PutUint64(file[newer+48:], beforeOlder) }); !errors.Is(err, ErrCorrupt) {
		t.Errorf("with the number of an older transaction in the newer page: got %v", err)
	}
}

func TestVerifyAcceptsNewFileWithOneMetaPage(t *testing.T) {
	for page := range metaPages {
		path := filepath.Join(t.TempDir(), "raft.db")
		db, err := bbolt.Open(path, 0o600, nil)
		harness.Must(t, err)
		harness.Must(t, db.Close())

		content, err := os.ReadFile(path)
		harness.Must(t, err)
		clear(content[page*os.Getpagesize():][:os.Getpagesize()])
		harness.Must(t, os.WriteFile(path, content, 0o600))

		if err := verifyClosedFile(path); err != nil {
			t.Errorf("without page %d: %v", page, err)
		}
	}
}
