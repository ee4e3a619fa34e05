package main

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/sys/unix"
)

// terminalWriter is a terminal that shows text. Others may have written this text, as a value or as a node's answer.
// Terminals take control characters for commands, and bidirectional controls reorder a line. So a screen shows
// them as %XX, and also bytes that are not UTF-8. Scripts and files get every byte as it is.
type terminalWriter struct {
	to      io.Writer
	last    byte   // of the last Write
	partial []byte // the start of a character that the next Write completes
}

// Write implements io.Writer.
func (s *terminalWriter) Write(text []byte) (int, error) {
	var shown []byte
	rest := append(s.partial, text...)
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
	s.partial = bytes.Clone(rest)
	if len(text) > 0 {
		s.last = text[len(text)-1]
	}
	if _, err := s.to.Write(shown); err != nil {
		return 0, err
	}
	return len(text), nil
}

// isUnsafe reports whether a character can change what a terminal does, or how it shows other text.
func isUnsafe(r rune) bool {
	return unicode.IsControl(r) && r != '\n' && r != '\t' || r > unicode.MaxLatin1 && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

// isTerminalSafe reports whether a screen leaves a word unchanged, and on one line.
func isTerminalSafe(word string) bool {
	return utf8.ValidString(word) && !strings.ContainsFunc(word, isUnsafe) && !strings.ContainsAny(word, "\n\t")
}

// unfiltered returns the terminal behind a screen, for our own control sequences. Other streams stay.
func unfiltered(stream io.Writer) io.Writer {
	if terminal, ok := stream.(*terminalWriter); ok {
		return terminal.to
	}
	return stream
}

// terminalReader is a terminal whose user types the input.
type terminalReader struct{ io.Reader }

// terminalWidth returns the width of the terminal that a stream leads to; 0 if it leads to none.
func terminalWidth(stream any) int {
	const defaultWidth = 80
	switch stream := stream.(type) {
	case *terminalWriter:
		return cmp.Or(terminalWidth(stream.to), defaultWidth)
	case *terminalReader:
		return cmp.Or(terminalWidth(stream.Reader), defaultWidth)
	case *os.File:
		size, err := unix.IoctlGetWinsize(int(stream.Fd()), unix.TIOCGWINSZ)
		if err != nil {
			return 0
		}
		if size.Col > 0 {
			return int(size.Col)
		}
		return defaultWidth
	}
	return 0
}

func isTerminal(stream any) bool { return terminalWidth(stream) > 0 }

// isPipe reports whether another program writes what comes from a stream.
func isPipe(stream any) bool {
	file, isFile := stream.(*os.File)
	if !isFile {
		return false
	}
	info, err := file.Stat()
	return err == nil && info.Mode()&os.ModeNamedPipe != 0
}

// noticef prints a line for people. Scripts do not get it.
func (p *program) noticef(format string, args ...any) {
	if isTerminal(p.stderr) {
		fmt.Fprintf(p.stderr, "dht: "+format+"\n", args...)
	}
}

// openInput opens a file, or standard input if its name is '-'. If what comes from there has to be typed, it says
// so.
func (p *program) openInput(name, what string) (io.ReadCloser, error) {
	if name != "-" {
		return os.Open(name)
	}
	if isTerminal(p.stdin) {
		p.noticef("type %s, and end with Ctrl-D", what)
	}
	return io.NopCloser(p.stdin), nil
}

// confirm asks for an answer on a terminal. If another one comes, or there is no terminal, it returns an
// error.
func (p *program) confirm(prompt, want string) error {
	if !isTerminal(p.stdin) {
		return errors.New("nothing was changed: add --yes to do it")
	}
	fmt.Fprint(p.stdout, prompt)
	line, err := bufio.NewReader(p.stdin).ReadString('\n')
	if strings.TrimSpace(line) != want {
		if err != nil && line == "" {
			fmt.Fprintln(p.stdout)
		}
		return fmt.Errorf("nothing was changed: that is not %q", want)
	}
	return nil
}
