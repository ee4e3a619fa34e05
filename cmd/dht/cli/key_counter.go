package cli

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"pipelinedht/cmd/dht/term"
	"pipelinedht/httpapi"
	"pipelinedht/httpapi/record"
)

// KeyCounter counts processed keys and failures. On a terminal it shows the count once a second, with a bar and the
// time left if Total or Fraction is set.
type KeyCounter struct {
	Progress *term.Progress
	Keys     int
	Failed   int            // number of failures; callers normally count them in Keys too
	Unknown  int            // number of writes with an unknown outcome, which are not counted in Failed
	Total    int            // expected number of keys; 0 if unknown
	Fraction func() float64 // returns the progress from 0 to 1; used if Total is 0; may be nil

	start, lastShown time.Time
}

// NewKeyCounter returns a counter that shows its progress on standard error.
func (p *Program) NewKeyCounter() *KeyCounter {
	now := time.Now()
	return &KeyCounter{Progress: term.NewProgress(p.Stderr), start: now, lastShown: now}
}

// Add counts a key, whether or not it has failed.
func (c *KeyCounter) Add() {
	c.Keys++
	if c.IsDue() {
		c.Show(FormatKeyCount(c.Keys))
	}
}

// IsDue reports whether it is time to redraw the progress line.
func (c *KeyCounter) IsDue() bool {
	return c.Progress.Terminal && time.Since(c.lastShown) >= time.Second
}

// Show redraws the progress line, with text after the bar.
func (c *KeyCounter) Show(text string) {
	c.lastShown = time.Now()
	columns := term.Width(c.Progress.To) - 1 // some terminals wrap at the last column, which defeats \r
	switch elapsed := c.lastShown.Sub(c.start); {
	case c.Total > 0:
		text = progressBar(float64(c.Keys)/float64(c.Total), elapsed, text, columns)
	case c.Fraction != nil:
		text = progressBar(c.Fraction(), elapsed, text, columns)
	}
	c.Progress.Show(text[:max(min(len(text), columns), 0)])
}

// progressBar returns a line such as
//
//	[========>           ]  42 %, 2m18s left, 840000 keys
//
// The line is ASCII in every locale. The bar is omitted if the terminal is too narrow.
func progressBar(fraction float64, elapsed time.Duration, text string, columns int) string {
	const width, widest = 20, len("100 %, 10h59m left, 1000000000 keys")
	fraction = min(fraction, 1)
	line := fmt.Sprintf("%3d %%, ", int(100*fraction))
	if fraction >= 0.001 { // an earlier estimate would be meaningless
		line += formatTimeLeft(time.Duration(float64(elapsed)*(1-fraction)/fraction)) + " left, "
	}
	line += text
	if columns < width+len("[] ")+widest {
		return line
	}

	done := int(fraction * width)
	bar := strings.Repeat("=", done) + ">" + strings.Repeat(" ", width-done)
	return "[" + bar[:width] + "] " + line
}

// formatTimeLeft rounds an estimate to seconds, or to minutes if it is ten minutes or more.
func formatTimeLeft(d time.Duration) string {
	if d < 10*time.Minute {
		return max(d.Round(time.Second), time.Second).String()
	}
	return strings.TrimSuffix(d.Round(time.Minute).String(), "0s")
}

// FractionRead returns a KeyCounter.Fraction that tracks the read offset of a regular file. It returns nil for other
// streams, whose length is unknown.
func FractionRead(stream io.Reader) func() float64 {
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

// Fail counts a failure that had no effect, and prints it if it is one of the first few.
func (c *KeyCounter) Fail(what, detail string) {
	c.Failed++
	c.showFailure(what, detail)
}

// FailResult is like Fail for an operation of a batch, whose outcome may be unknown.
func (c *KeyCounter) FailResult(what string, result *record.Answer) {
	if isUnknownOutcome(result) {
		c.Unknown++
	} else {
		c.Failed++
	}
	c.showFailure(what, DescribeResult(result))
}

// FailKey is like FailResult, and names the operation by its key.
func (c *KeyCounter) FailKey(result *record.Answer) {
	c.FailResult(Truncate(string(httpapi.AppendLine(nil, []byte(result.Key)))), result)
}

func (c *KeyCounter) showFailure(what, detail string) {
	const maxShown = 10
	switch n := c.Failed + c.Unknown; {
	case n <= maxShown:
		c.Progress.Clear()
		fmt.Fprintf(&term.Writer{To: c.Progress.To}, "dht: %s: %s\n", what, detail)
	case n == maxShown+1:
		c.Progress.Clear()
		fmt.Fprintln(c.Progress.To, "dht: further failures are not shown")
	}
}

// Failures returns a phrase such as "2 failed", or "2 failed, 1 with an unknown outcome".
func (c *KeyCounter) Failures() string {
	if c.Unknown == 0 {
		return fmt.Sprintf("%d failed", c.Failed)
	}
	return fmt.Sprintf("%d failed, %d with an unknown outcome", c.Failed, c.Unknown)
}

// StoppedBy returns err, which has stopped the command early. If any write had an unknown outcome, the result sets the
// exit status accordingly.
func (c *KeyCounter) StoppedBy(err error) error {
	if c.Unknown > 0 {
		return afterUnknownWrites{err}
	}
	return err
}

// isUnknownOutcome reports whether a failed operation of a batch may still have taken effect.
func isUnknownOutcome(result *record.Answer) bool {
	return result.Status >= http.StatusInternalServerError && result.Status != http.StatusServiceUnavailable
}

// Err returns an ExitStatus if anything has failed, and otherwise nil.
func (c *KeyCounter) Err() error {
	switch {
	case c.Unknown > 0:
		return ExitStatus(ExitUnknownOutcome)
	case c.Failed > 0:
		return ExitStatus(ExitError)
	}
	return nil
}
