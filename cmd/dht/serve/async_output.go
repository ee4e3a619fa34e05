package serve

import (
	"bytes"
	"fmt"
	"io"

	"pipelinedht/partition/logsample"
)

// asyncWriter writes one stream of a node's output in the background. Otherwise a pipe that nobody reads would block
// the node at its next log line. Each Write must consist of whole lines.
type asyncWriter struct {
	queue   *logsample.Queue[outputLine] // shared by all streams, which keeps their lines in order
	to      io.Writer
	notices io.Writer // the same stream in the log's format, for reporting dropped lines
}

type outputLine struct {
	stream *asyncWriter
	text   []byte
}

// Write never fails and never blocks.
func (w *asyncWriter) Write(line []byte) (int, error) {
	w.queue.Add(outputLine{w, bytes.Clone(line)}, len(line))
	return len(line), nil
}

// maxAtomicWrite is PIPE_BUF on Linux. Up to this size, the lines of processes that share a pipe do not mix.
const maxAtomicWrite = 4096

// writeLines coalesces lines into few system calls, so that it keeps up when a batch floods the access log.
func writeLines(lines []outputLine, dropped int) {
	stream := lines[0].stream
	text := lines[0].text
	for _, line := range lines[1:] {
		if line.stream != stream || len(text)+len(line.text) > maxAtomicWrite {
			_, _ = stream.to.Write(text) // there is nowhere to report the error
			stream = line.stream
			text = text[:0]
		}
		text = append(text, line.text...)
	}
	_, _ = stream.to.Write(text)

	if dropped > 0 {
		fmt.Fprintf(stream.notices, "dht: %d lines were dropped here, because the output was not read in time\n", dropped)
	}
}
