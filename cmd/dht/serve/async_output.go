//go:build unix

package serve

import (
	"bytes"
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

// asyncOutput writes a node's output in the background. Otherwise a pipe that nobody reads would block the node at
// its next log line. When the queue is full, lines are dropped and counted.
type asyncOutput struct {
	writes  chan func()
	dropped atomic.Int64 // lines since the last one that was written
}

const (
	maxQueuedLines = 1024
	// flushTimeout bounds how long an exiting process waits for its last lines.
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

// asyncWriter queues writes to one stream. Each Write must consist of whole lines.
type asyncWriter struct {
	*asyncOutput
	to      io.Writer
	notices io.Writer // leads there too; for the number of dropped lines
}

// Write never fails and never blocks.
func (w asyncWriter) Write(line []byte) (int, error) {
	line = bytes.Clone(line)
	select {
	case w.writes <- func() {
		if n := w.dropped.Swap(0); n > 0 {
			fmt.Fprintf(w.notices, "dht: %d lines were dropped here, because the output was not read in time\n", n)
		}
		_, _ = w.to.Write(line) // there is nowhere to report the error
	}:
	default:
		w.dropped.Add(1)
	}
	return len(line), nil
}

// flush waits until the queue is written, for at most flushTimeout.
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
