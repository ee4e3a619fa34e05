package main

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
)

// program is the harness.T of this command. As in a test, Fatalf ends the goroutine and the cleanups run.
type program struct {
	name   string
	ctx    context.Context // what goes wrong after an interrupt is its consequence, and no failure
	failed atomic.Bool
	ends   []func()
}

func (p *program) Helper()          {}
func (p *program) Name() string     { return p.name }
func (p *program) Failed() bool     { return p.failed.Load() }
func (p *program) Cleanup(f func()) { p.ends = append(p.ends, f) }

func (p *program) Logf(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }

func (p *program) Errorf(format string, args ...any) {
	if p.ctx.Err() == nil {
		p.failed.Store(true)
		p.Logf("%s: %s", p.name, fmt.Sprintf(format, args...))
	}
}

func (p *program) Fatalf(format string, args ...any) {
	p.Errorf(format, args...)
	runtime.Goexit()
}

// run calls f, and then the cleanups, the last one first.
func (p *program) run(f func()) {
	var running sync.WaitGroup
	running.Go(f)
	running.Wait()
	for len(p.ends) > 0 {
		last := len(p.ends) - 1
		end := p.ends[last]
		p.ends = p.ends[:last]
		running.Go(end)
		running.Wait()
	}
}
