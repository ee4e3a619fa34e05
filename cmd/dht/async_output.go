package main

import (
	"bytes"
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

// asyncOutput writes what a node prints, in the background. If a pipe is not read, a node that waits for it would
// stand still at the next line of its log. Lines for which there is no room are counted and left out.
type asyncOutput struct {
	writes  chan func()
	dropped atomic.Int64 // lines since the last one that was written
}

const (
	// maxQueuedLines may wait to be written.
	maxQueuedLines = 1024
	// flushTimeout is how long the last lines of a process may take.
	flushTimeout = time.Second
)

func newAsyncOutput() *asyncOutput {
	o := &asyncOutput{writes: make(chan func(), maxQueuedLines)}
	go func() {
		for write := range o.writes {
			write()
		}
	}()
	return o
}

// asyncWriter is an io.Writer for whole lines.
type asyncWriter struct {
	*asyncOutput
	to io.Writer
}

// Write never fails and never waits.
func (w asyncWriter) Write(line []byte) (int, error) {
	line = bytes.Clone(line)
	select {
	case w.writes <- func() {
		if n := w.dropped.Swap(0); n > 0 {
			fmt.Fprintf(w.to, "dht: %d lines were dropped here, because the output was not read in time\n", n)
		}
		_, _ = w.to.Write(line) // there is no other place to report it
	}:
	default:
		w.dropped.Add(1)
	}
	return len(line), nil
}

// flush waits until everything is written, but not for long.
func (o *asyncOutput) flush() {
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
