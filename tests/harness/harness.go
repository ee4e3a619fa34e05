// Package harness starts real nodes from the built binary and talks to them as any user would: by command
// line, by signal and over HTTP.
//
//	program.go  builds and runs the binary
//	need.go     skips a test that lacks a program or a permission
//	node.go     one node: start, stop, kill, freeze, its log
//	client.go   requests to one node
//	proxy.go    a proxy between clients and nodes
//	listing.go  whole lists and backups
//	feed.go     a copy of the table that feeds keep
//	status.go   what a node says of its cluster: map, Raft, metrics
//	cluster.go  several nodes that join, and when they have settled
//	pairs.go    keys with the values that they should have
//	ask.go      requests for registers, whose history package register checks
//
// The harness imports nothing of the program under test, so a test sees only what a user can see. It does not
// know what is right: the tests judge. The one thing that it judges itself is that no node's log shows a
// panic, a data race or a fatal error.
//
// Nodes and clients may be used from any goroutine. A function that takes a T may end the test, so only the
// test's own goroutine may call it.
//
// Environment:
//
//	CI              if not empty, a test that lacks a program fails, and is not skipped
//	DHTTEST_BINARY  a dht binary to test, instead of building one
//	DHTTEST_RACE    if not empty, the binary is built with the race detector
//	DHTTEST_SEED    the seed of random tests, like the flag -seed
//	DHTTEST_KEEP    a directory for logs and data, which stay there
package harness

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"
)

// T is what the harness needs of a test. A *testing.T has it, and so has the program in tests/bench.
type T interface {
	Helper()
	Name() string
	Failed() bool
	Cleanup(func())
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// Must ends the test if something goes wrong that the test only prepares.
func Must(t T, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v", err)
	}
}

// stop wraps an error that ends a Poll at once.
type stop struct{ error }

func (s stop) Unwrap() error { return s.error }

// Permanent marks an error after which it is useless to poll on.
func Permanent(err error) error { return stop{err} }

// Poll calls try until it returns nil. It returns the last error when the time is up, and at once an error
// that is marked by Stop.
func Poll(within time.Duration, try func() error) error {
	return PollEvery(10*time.Millisecond, within, try)
}

// PollEvery is Poll with a pause of its own, for questions that cost more.
func PollEvery(pause, within time.Duration, try func() error) error {
	deadline := time.Now().Add(within)
	ticker := time.NewTicker(pause)
	defer ticker.Stop()
	for {
		err := try()
		var last stop
		switch {
		case err == nil:
			return nil
		case errors.As(err, &last):
			return last.error
		case time.Now().After(deadline):
			return fmt.Errorf("after %v still: %w", within, err)
		}
		<-ticker.C
	}
}

// Await is Poll that fails the test. what completes the sentence "wait until …".
func Await(t T, within time.Duration, what string, try func() error) {
	t.Helper()
	if err := Poll(within, try); err != nil {
		t.Fatalf("wait until %s: %v", what, err)
	}
}

// Concurrently calls f for all elements at the same time and waits for all. It returns the first error, in the
// order of the elements.
func Concurrently[E any](all []E, f func(E) error) error {
	errs := make([]error, len(all))
	var running sync.WaitGroup
	for i, one := range all {
		running.Go(func() { errs[i] = f(one) })
	}
	running.Wait()
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

var seedFlag = flag.Uint64("seed", 0, "seed of random tests; 0: DHTTEST_SEED, or else a new one")

// Seed returns the seed of this run and prints it. With -seed a run that failed can be repeated.
func Seed(t T) uint64 {
	t.Helper()
	seed := *seedFlag
	if text := os.Getenv("DHTTEST_SEED"); seed == 0 && text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatalf("DHTTEST_SEED=%q: give a whole number", text)
		}
	}
	if seed == 0 {
		seed = uint64(time.Now().UnixNano())
	}
	t.Logf("seed %d (repeat with -seed=%d or DHTTEST_SEED)", seed, seed)
	return seed
}

// Rand returns a random source. Streams of the same seed are independent of each other.
func Rand(seed, stream uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, stream)) }

// Dir returns a new directory for this test. It is removed with the test, unless the test failed or
// DHTTEST_KEEP is set: then it stays, and its path is printed.
func Dir(t T, purpose string) string {
	t.Helper()
	keep := os.Getenv("DHTTEST_KEEP")
	dir, err := os.MkdirTemp(keep, strings.ReplaceAll(t.Name(), "/", "_")+"-"+purpose+"-")
	if err == nil {
		dir, err = filepath.Abs(dir)
	}
	if err != nil {
		t.Fatalf("directory for %s: %v", purpose, err)
	}
	t.Cleanup(func() {
		if t.Failed() || keep != "" {
			t.Logf("%s kept in %s", purpose, dir)
			return
		}
		os.RemoveAll(dir)
	})
	return dir
}

// Ports are below the range that the kernel gives to outgoing connections (32768 and up on Linux). So a node
// that was down finds its port free, and a connection to a dead node's port cannot be connected to itself.
const (
	lowestPort  = 12000
	highestPort = 32000
)

// given are the ports that FreePort has returned.
var given sync.Map

// FreePort returns a free port of localhost that it has not returned before. Another process
// may take it before it is used: Start then tries another one.
func FreePort(t T) int {
	t.Helper()
	const tries = 200
	for range tries {
		port := lowestPort + rand.IntN(highestPort-lowestPort)
		if _, taken := given.LoadOrStore(port, true); taken {
			continue
		}
		if l, err := net.Listen("tcp", fmt.Sprintf("localhost:%d", port)); err == nil {
			l.Close()
			return port
		}
	}
	t.Fatalf("no free port between %d and %d in %d tries", lowestPort, highestPort, tries)
	return 0
}

// Unpack returns a new directory with the files of a tar.gz.
func Unpack(t T, archive string) string {
	t.Helper()
	file, err := os.Open(archive)
	Must(t, err)
	defer file.Close()
	unzipped, err := gzip.NewReader(file)
	Must(t, err)
	dir := Dir(t, "unpacked")
	for r := tar.NewReader(unzipped); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return dir
		}
		Must(t, err)
		name := filepath.Join(dir, h.Name)
		if h.FileInfo().IsDir() {
			Must(t, os.MkdirAll(name, 0o700))
			continue
		}
		content, err := io.ReadAll(r)
		Must(t, err)
		Must(t, os.WriteFile(name, content, 0o600))
	}
}
