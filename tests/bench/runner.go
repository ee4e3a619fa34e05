package main

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
)

// runner implements harness.T outside a test. As in a test, Fatalf exits the goroutine and the cleanups still run.
type runner struct {
	name     string
	ctx      context.Context // canceled by an interrupt; errors after that are ignored
	failed   atomic.Bool
	cleanups []func()
}

func (r *runner) Helper()          {}
func (r *runner) Name() string     { return r.name }
func (r *runner) Failed() bool     { return r.failed.Load() }
func (r *runner) Cleanup(f func()) { r.cleanups = append(r.cleanups, f) }

func (r *runner) Logf(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }

func (r *runner) Errorf(format string, args ...any) {
	if r.ctx.Err() == nil {
		r.failed.Store(true)
		r.Logf("%s: %s", r.name, fmt.Sprintf(format, args...))
	}
}

func (r *runner) Fatalf(format string, args ...any) {
	r.Errorf(format, args...)
	runtime.Goexit()
}

// run calls f, and then the cleanups in reverse order. Each gets its own goroutine, because it may call Fatalf.
func (r *runner) run(f func()) {
	var wg sync.WaitGroup
	wg.Go(f)
	wg.Wait()
	for len(r.cleanups) > 0 {
		last := len(r.cleanups) - 1
		cleanup := r.cleanups[last]
		r.cleanups = r.cleanups[:last]
		wg.Go(cleanup)
		wg.Wait()
	}
}
