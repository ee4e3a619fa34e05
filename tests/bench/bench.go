package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"pipelinedht/tests/faultinject"
	"pipelinedht/tests/harness"
)

// bench holds the settings and test context of one running benchmark. The nodes and directories created through it are
// removed when that benchmark ends.
type bench struct {
	harness.T
	settings
	ctx   context.Context
	out   io.Writer
	cloud *faultinject.Cloud // adds network and disk latency to this scope's servers; nil adds none
	core  string             // the only core on which new processes run; empty for all cores

	clientRoundTrip time.Duration // latency between clients and this scope's nodes, but not among the nodes; 0 adds none
	siteRoundTrip   time.Duration // latency among this scope's servers, whose clients are beside the first; 0 for a single site
	skipsWarming    bool          // this scope does not read the keys that it has filled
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

// scope is like testing.T.Run: it calls f with a bench of its own, whose cleanups run when f ends, and reports whether
// f succeeded. If f fails, b is marked as failed and continues.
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

// dataDir returns a new temporary directory. Unlike harness.Dir it is removed after a failure too, as it may be large.
func (b *bench) dataDir(purpose string) string {
	b.Helper()
	dir, err := os.MkdirTemp("", "dht-bench-"+purpose+"-")
	harness.Must(b, err)
	b.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}
