package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"pipelinedht/httpapi"
	"pipelinedht/httpapi/record"
)

// progress is a status line. On a terminal each update overwrites the last one.
type progress struct {
	to       io.Writer
	terminal bool
	shown    atomic.Bool // atomic because the client's retry callback clears the line from another goroutine
}

func newProgress(to io.Writer) *progress { return &progress{to: to, terminal: isTerminal(to)} }

func (p *progress) show(text string) {
	p.shown.Store(true)
	if p.terminal {
		fmt.Fprintf(unfiltered(p.to), "\r%s\x1b[K", text)
		return
	}
	fmt.Fprintln(p.to, text)
}

// clear erases the line.
func (p *progress) clear() {
	if p.terminal && p.shown.Load() {
		fmt.Fprint(unfiltered(p.to), "\r\x1b[K")
	}
}

// keyCounter counts processed keys and failures. On a terminal it shows the count once a second, with a bar and
// the time left if total or fraction is set.
type keyCounter struct {
	progress *progress
	keys     int
	failed   int            // included in keys
	unknown  bool           // a key that has failed may have been written
	total    int            // 0 if unknown
	fraction func() float64 // of the work done, from 0 to 1; used if total is unknown; may be nil

	start, lastShown time.Time
}

func (p *program) newKeyCounter() *keyCounter {
	now := time.Now()
	return &keyCounter{progress: newProgress(p.stderr), start: now, lastShown: now}
}

func (c *keyCounter) add() {
	c.keys++
	if c.isDue() {
		c.show(formatKeyCount(c.keys))
	}
}

// isDue reports whether the line should be updated.
func (c *keyCounter) isDue() bool {
	return c.progress.terminal && time.Since(c.lastShown) >= time.Second
}

func (c *keyCounter) show(text string) {
	c.lastShown = time.Now()
	columns := terminalWidth(c.progress.to) - 1 // some terminals wrap at the last column, which defeats \r
	switch elapsed := c.lastShown.Sub(c.start); {
	case c.total > 0:
		text = progressBar(float64(c.keys)/float64(c.total), elapsed, text, columns)
	case c.fraction != nil:
		text = progressBar(c.fraction(), elapsed, text, columns)
	}
	c.progress.show(text[:max(min(len(text), columns), 0)])
}

// progressBar returns a line such as
//
//	[========>           ]  42 %, 2m18s left, 840000 keys
//
// It is ASCII, whatever the locale. A narrow terminal gets it without the bar.
func progressBar(fraction float64, elapsed time.Duration, text string, columns int) string {
	const width, widest = 20, len("100 %, 10h59m left, 1000000000 keys")
	fraction = min(fraction, 1)
	line := fmt.Sprintf("%3d %%, ", int(100*fraction))
	if fraction >= 0.001 { // below that an estimate is meaningless
		line += formatTimeLeft(time.Duration(float64(elapsed)*(1-fraction)/fraction)) + " left, "
	}
	if line += text; columns < width+len("[] ")+widest {
		return line
	}
	done := int(fraction * width)
	bar := strings.Repeat("=", done) + ">" + strings.Repeat(" ", width-done)
	return "[" + bar[:width] + "] " + line
}

// formatTimeLeft rounds an estimate to seconds, or from ten minutes on to minutes.
func formatTimeLeft(d time.Duration) string {
	if d < 10*time.Minute {
		return max(d.Round(time.Second), time.Second).String()
	}
	return strings.TrimSuffix(d.Round(time.Minute).String(), "0s")
}

// fractionRead returns a keyCounter.fraction that follows the offset of a regular file. It returns nil for other
// streams, whose length is unknown.
func fractionRead(stream io.Reader) func() float64 {
	file, isFile := stream.(*os.File)
	if !isFile {
		return nil
	}
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Size() == 0 {
		return nil
	}
	return func() float64 {
		offset, _ := file.Seek(0, io.SeekCurrent) // 0 after an error
		return float64(offset) / float64(info.Size())
	}
}

// fail counts a failure, and prints it if it is one of the first few.
func (c *keyCounter) fail(what, detail string) {
	const maxShown = 10
	if c.failed <= maxShown {
		c.progress.clear()
	}
	if c.failed++; c.failed <= maxShown {
		fmt.Fprintf(&terminalWriter{to: c.progress.to}, "dht: %s: %s\n", what, detail)
	} else if c.failed == maxShown+1 {
		fmt.Fprintln(c.progress.to, "dht: further failures are not shown")
	}
}

// failKey calls fail for a result of a batch.
func (c *keyCounter) failKey(result *record.Answer) {
	c.unknown = c.unknown || isUnknownOutcome(result)
	c.fail(truncate(string(httpapi.AppendLine(nil, []byte(result.Key)))), result.Detail)
}

// isUnknownOutcome reports whether an operation of a batch may have taken effect, though it has failed.
func isUnknownOutcome(result *record.Answer) bool {
	return result.Status >= http.StatusInternalServerError && result.Status != http.StatusServiceUnavailable
}

// err returns an exitStatus if anything has failed, and otherwise nil.
func (c *keyCounter) err() error {
	switch {
	case c.unknown:
		return exitStatus(exitUnknownOutcome)
	case c.failed > 0:
		return exitStatus(exitError)
	}
	return nil
}
