package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"pipelinedht/tests/harness"
)

// bench is one part under way. Nodes and directories that it makes are gone when the part ends.
type bench struct {
	harness.T
	settings
	ctx context.Context
	out io.Writer
}

// runPart runs one part and prints how long it took.
func (b *bench) runPart(name string, run func(*bench)) {
	start := time.Now()
	if b.scope(name, run) {
		b.printf("\n%s: %.0f s\n", name, time.Since(start).Seconds())
	}
}

func (b *bench) printf(format string, args ...any) { fmt.Fprintf(b.out, format, args...) }

func (b *bench) must(err error) {
	b.Helper()
	harness.Must(b, errors.Join(b.ctx.Err(), err))
}

// scope calls f with a bench whose processes and directories are gone when f ends. It reports whether f
// succeeded. If f fails, b is marked as failed and goes on.
func (b *bench) scope(name string, f func(*bench)) bool {
	if b.ctx.Err() != nil {
		return false
	}
	t, inner := &runner{name: b.Name() + "-" + name, ctx: b.ctx}, *b
	inner.T = t
	t.run(func() { f(&inner) })
	if t.Failed() {
		b.Errorf("%s FAILED", name)
	}
	return !t.Failed() && b.ctx.Err() == nil
}

// dataDir returns a new directory. Unlike one with logs, it is removed after a failure too: it may be large.
func (b *bench) dataDir(purpose string) string {
	b.Helper()
	dir, err := os.MkdirTemp("", "dht-bench-"+purpose+"-")
	harness.Must(b, err)
	b.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}
