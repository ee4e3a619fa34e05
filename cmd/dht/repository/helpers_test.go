package repository

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/cmd/dht/objstore"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/backupfile"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func expectError(t testing.TB, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

// memoryStore is a store and its writer. It grants every lock.
type memoryStore struct {
	mu      sync.Mutex
	objects map[string][]byte
	// intercept, if not nil, gets each put and delete, and decides when it takes effect, if ever. It runs under mu.
	intercept func(apply func()) error
}

func (s *memoryStore) Lock(context.Context) (objstore.Writer, error) { return s, nil }
func (s *memoryStore) Unlock() error                                 { return nil }
func (s *memoryStore) Close() error                                  { return nil }
func (s *memoryStore) String() string                                { return "memory" }

func (s *memoryStore) Get(_ context.Context, name string) (io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	data, ok := s.objects[name]
	if !ok {
		return nil, fs.ErrNotExist
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

func (s *memoryStore) List(_ context.Context, prefix string) (objects []objstore.Object, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(s.objects)) {
		if strings.HasPrefix(name, prefix) {
			objects = append(objects, objstore.Object{Name: name, Size: int64(len(s.objects[name]))})
		}
	}
	return objects, nil
}

func (s *memoryStore) Put(_ context.Context, name string, content io.Reader) error {
	data, err := io.ReadAll(content)
	if err != nil {
		return err
	}
	return s.change(func() { s.objects[name] = data })
}

func (s *memoryStore) Delete(_ context.Context, name string) error {
	return s.change(func() { delete(s.objects, name) })
}

func (s *memoryStore) change(apply func()) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.intercept != nil {
		return s.intercept(apply)
	}
	apply()
	return nil
}

type state = map[string]string

// world is a repository, and a model of the cluster that is backed up into it.
type world struct {
	t      testing.TB
	store  *memoryStore
	writer *Writer
	random *rand.Rand

	cut     client.Cut // the next one, without its position
	keys    state
	history []state // at each cut; a position is an index
	times   []time.Time
	// isUnreliable makes some partitions break off, and some of an increment come whole.
	isUnreliable bool
	// voidBefore is the first position that the cluster still accepts.
	voidBefore int
	// onRead, if not nil, is called before a cut is read, and may change it or fail.
	onRead     func(*modelCut) error
	wholeReads int // of partitions
}

// newWorld starts with a value that is large beside a few increments, so that chains do not end early.
func newWorld(t testing.TB) *world {
	w := &world{
		t: t, store: &memoryStore{objects: make(map[string][]byte)}, random: rand.New(rand.NewPCG(1, 0)),
		cut: client.Cut{Cluster: "one", Partitions: 4, Time: time.Date(2026, 12, 26, 14, 0, 0, 0, time.UTC)},
	}
	w.keys = state{"ballast": w.noise(3000)}
	w.restart()
	return w
}

// clone returns a copy with a new Writer.
func (w *world) clone(t testing.TB) *world {
	c := *w
	c.t, c.store = t, &memoryStore{objects: maps.Clone(w.store.objects)}
	c.keys, c.history, c.times = maps.Clone(w.keys), slices.Clone(w.history), slices.Clone(w.times)
	c.restart()
	return &c
}

func (w *world) restart() {
	w.writer = &Writer{store: w.store, lock: w.store, now: func() time.Time { return w.cut.Time }, verifyResults: make(map[int]verifyResult)}
}

func (w *world) noise(size int) string {
	value := make([]byte, size)
	for i := range value {
		value[i] = byte(w.random.Uint32())
	}
	return string(value)
}

// add is Writer.Add for the model.
func (w *world) add(o AddOptions) (Added, error) {
	return w.writer.add(w.t.Context(), w.open, o, false)
}

func (w *world) addIncrement() (Added, error) {
	return w.writer.add(w.t.Context(), w.open, AddOptions{}, true)
}

func (w *world) fill(o AddOptions) error { return w.writer.fill(w.t.Context(), w.open, o) }

// grow adds a point for each letter: F asks for a full one, f expects one unasked, and i expects an increment.
func (w *world) grow(kinds string) (last Added) {
	w.t.Helper()
	for _, kind := range kinds {
		added, err := w.add(AddOptions{Full: kind == 'F'})
		if err != nil || added.Full == (kind == 'i') {
			w.t.Fatalf("got %+v, %v, want a point of kind %c", added, err, kind)
		}
		last = added
	}
	return last
}

var endOfCentury = time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)

// expectRestores compares a point with the model at its cut.
func (w *world) expectRestores(p Point, prefix string) {
	w.t.Helper()
	r, err := Open(w.t.Context(), w.store, p, OpenOptions{Prefix: prefix})
	must(w.t, err)
	defer r.Close()
	w.expectRecords(r, p, prefix)
}

// expectRecords makes one pass over an open point.
func (w *world) expectRecords(r *Reader, p Point, prefix string) {
	w.t.Helper()
	if err := w.compareRecords(r, p, prefix); err != nil {
		w.t.Error(err)
	}
}

func (w *world) compareRecords(r *Reader, p Point, prefix string) error {
	want := maps.Clone(w.history[slices.IndexFunc(w.times, p.Time.Equal)])
	maps.DeleteFunc(want, func(key, _ string) bool { return !strings.HasPrefix(key, prefix) })
	err := r.Records(func(line []byte, snapshot *backupfile.Marker) error {
		got, err := record.Parse(line)
		value, isWanted := want[got.Key]
		if !isWanted || value != string(got.Value) || !snapshot.Time.Add(got.TTL).Equal(endOfCentury) {
			return fmt.Errorf("%s has %.80q as of %v, want %.20q, %v", p.ID, line, snapshot.Time, value, isWanted)
		}
		delete(want, got.Key)
		return err
	})
	for key := range want {
		err = errors.Join(err, fmt.Errorf("%s lacks %q", p.ID, key))
	}
	return err
}

func (w *world) check() (points []Point, damage []error) {
	w.t.Helper()
	points, damage, err := Check(w.t.Context(), w.store, nil)
	must(w.t, err)
	return points, damage
}

// expectWhole checks the repository, and restores each of its points.
func (w *world) expectWhole() []Point {
	w.t.Helper()
	points, damage := w.check()
	if damage != nil {
		w.t.Fatalf("the check finds %v", damage)
	}
	for _, p := range points {
		w.expectRestores(p, "")
	}
	return points
}

func (w *world) expectExpires(keep time.Duration, want int) {
	w.t.Helper()
	if got, err := w.writer.Expire(w.t.Context(), keep, nil); got != want || err != nil {
		w.t.Fatalf("keeping %v deletes %d points, %v, want %d", keep, got, err, want)
	}
}

// flip changes one bit in the middle of an object.
func (w *world) flip(name string) {
	data := bytes.Clone(w.store.objects[name])
	data[len(data)/2] ^= 1
	w.store.objects[name] = data
}
