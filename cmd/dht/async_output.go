package main

import (
	"bytes"
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

// output writes what a node prints, in the background. If a pipe is not read, a node that waits for it would
// stand still at the next line of its log. Lines for which there is no room are counted and left out.
type output struct {
	writes chan func()
	lost   atomic.Int64 // lines since the last one that was written
}

const (
	// outputLines may wait to be written.
	outputLines = 1024
	// flushTimeout is how long the last lines of a process may take.
	flushTimeout = time.Second
)

func newOutput() *output {
	o := &output{writes: make(chan func(), outputLines)}
	go func() {
		for write := range o.writes {
			write()
		}
	}()
	return o
}

// outputWriter is an io.Writer for whole lines.
type outputWriter struct {
	*output
	to io.Writer
}

// Write never fails and never waits.
func (w outputWriter) Write(line []byte) (int, error) {
	line = bytes.Clone(line)
	select {
	case w.writes <- func() {
		if n := w.lost.Swap(0); n > 0 {
			fmt.Fprintf(w.to, "dht: %d lines were dropped here, because the output was not read in time\n", n)
		}
		_, _ = w.to.Write(line) // there is no other place to report it
	}:
	default:
		w.lost.Add(1)
	}
	return len(line), nil
}

// flush waits until everything is written, but not for long.
func (o *output) flush() {
	timeout := time.After(flushTimeout)
	written := make(chan struct{})
	select {
	case o.writes <- func() { close(written) }:
	case <-timeout:
		return
	}
	select {
	case <-written:
	case <-timeout:
	}
}
