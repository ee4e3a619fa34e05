package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"
	"unicode/utf8"
)

// terminalWriter escapes untrusted text, such as values and nodes' responses, on its way to a terminal. Control
// characters are commands there, and bidirectional controls reorder a line. Both are written as %XX, as is
// invalid UTF-8. Pipes and files are not wrapped in it, and get every byte unchanged.
type terminalWriter struct {
	to      io.Writer
	last    byte   // of the last Write
	partial []byte // the start of a character that the next Write completes
}

// Write implements io.Writer.
func (w *terminalWriter) Write(text []byte) (int, error) {
	var shown []byte
	rest := append(w.partial, text...)
	for len(rest) > 0 && utf8.FullRune(rest) {
		r, size := utf8.DecodeRune(rest)
		if isUnsafe(r) || r == utf8.RuneError && size == 1 {
			for _, c := range rest[:size] {
				shown = fmt.Appendf(shown, "%%%02X", c)
			}
		} else {
			shown = append(shown, rest[:size]...)
		}
		rest = rest[size:]
	}
	w.partial = bytes.Clone(rest)
	if len(text) > 0 {
		w.last = text[len(text)-1]
	}
	if _, err := w.to.Write(shown); err != nil {
		return 0, err
	}
	return len(text), nil
}

// isUnsafe reports whether r can control a terminal, or change how it shows other text.
func isUnsafe(r rune) bool {
	return unicode.IsControl(r) && r != '\n' && r != '\t' || r > unicode.MaxLatin1 && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

// isTerminalSafe reports whether word fits on one line and needs no escaping.
func isTerminalSafe(word string) bool {
	return utf8.ValidString(word) && !strings.ContainsFunc(word, isUnsafe) && !strings.ContainsAny(word, "\n\t")
}

// unfiltered unwraps a terminalWriter, for our own control sequences. It returns other streams unchanged.
func unfiltered(stream io.Writer) io.Writer {
	if terminal, ok := stream.(*terminalWriter); ok {
		return terminal.to
	}
	return stream
}

// terminalReader marks an input stream as interactive.
type terminalReader struct{ io.Reader }

// terminalWidth returns the number of columns of a terminal, or 0 if stream is not one.
func terminalWidth(stream any) int {
	const defaultWidth = 80
	switch stream := stream.(type) {
	case *terminalWriter:
		return cmp.Or(terminalWidth(stream.to), defaultWidth)
	case *terminalReader:
		return cmp.Or(terminalWidth(stream.Reader), defaultWidth)
	case *os.File:
		if columns, ok := terminalColumns(stream); ok {
			return cmp.Or(columns, defaultWidth)
		}
	}
	return 0
}

func isTerminal(stream any) bool { return terminalWidth(stream) > 0 }

func isPipe(stream any) bool {
	file, isFile := stream.(*os.File)
	if !isFile {
		return false
	}
	info, err := file.Stat()
	return err == nil && info.Mode()&os.ModeNamedPipe != 0
}

// noticef prints a line on standard error, but only if that is a terminal.
func (p *program) noticef(format string, args ...any) {
	if isTerminal(p.stderr) {
		fmt.Fprintf(p.stderr, "dht: "+format+"\n", args...)
	}
}

// warnf prints a line on standard error, also for scripts.
func (p *program) warnf(format string, args ...any) {
	fmt.Fprintf(&terminalWriter{to: p.stderr}, "dht: "+format+"\n", args...)
}

// openInput opens a file, or standard input if name is "-". On a terminal it prompts the user to type what.
func (p *program) openInput(name, what string) (io.ReadCloser, error) {
	if name != "-" {
		return os.Open(name)
	}
	if isTerminal(p.stdin) {
		p.noticef("type %s, and end with %s", what, endOfInputKeys)
	}
	return io.NopCloser(p.stdin), nil
}

// confirm shows prompt and returns an error unless the user types want. Without a terminal it always fails.
func (p *program) confirm(prompt, want string) error {
	if !isTerminal(p.stdin) {
		return errors.New("nothing was changed: add --yes to do it")
	}
	screen := p.stdout
	if !isTerminal(screen) { // the question must not vanish in a file
		screen = p.stderr
	}
	ctx, stop := interruptible(context.Background())
	defer stop()
	fmt.Fprint(screen, prompt)
	line, err := bufio.NewReader(interruptibleReader{ctx, p.stdin}).ReadString('\n')
	if err != nil {
		fmt.Fprintln(screen)
	}
	switch {
	case ctx.Err() != nil:
		return errors.New("nothing was changed: interrupted")
	case strings.TrimSpace(line) != want:
		return fmt.Errorf("nothing was changed: that is not %q", want)
	}
	return nil
}

// interruptibleReader is a reader whose Read returns as soon as ctx is done. A command that catches signals needs it
// for standard input, where a signal does not end a read.
type interruptibleReader struct {
	ctx  context.Context
	from io.Reader
}

// Read implements io.Reader.
func (r interruptibleReader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	var n int
	buf, done := make([]byte, len(p)), make(chan error, 1) // an abandoned read must not write to p
	go func() {
		var err error
		n, err = r.from.Read(buf)
		done <- err
	}()
	select {
	case err := <-done:
		return copy(p, buf[:n]), err
	case <-r.ctx.Done():
		return 0, r.ctx.Err()
	}
}
