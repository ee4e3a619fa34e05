package term

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Writer escapes untrusted text, such as values and nodes' responses, for a terminal. It writes control characters,
// bidirectional controls and invalid UTF-8 as %XX, so that they cannot run terminal commands or reorder a line. Results
// that go to a pipe or file bypass Writer, and stay unchanged.
type Writer struct {
	To      io.Writer
	Last    byte   // the last byte passed to Write
	partial []byte // the start of a character that the next Write completes
}

// Write implements io.Writer.
func (w *Writer) Write(text []byte) (int, error) {
	var shown []byte
	rest := append(w.partial, text...)
	for len(rest) > 0 && utf8.FullRune(rest) {
		r, size := utf8.DecodeRune(rest)
		if isUnsafe(r) || (r == utf8.RuneError && size == 1) {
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
		w.Last = text[len(text)-1]
	}

	if _, err := w.To.Write(shown); err != nil {
		return 0, err
	}
	return len(text), nil
}

// isUnsafe reports whether r can control a terminal, or change how it shows other text.
func isUnsafe(r rune) bool {
	if unicode.IsControl(r) {
		return r != '\n' && r != '\t'
	}
	return r > unicode.MaxLatin1 && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

// IsSafe reports whether word fits on one line and needs no escaping.
func IsSafe(word string) bool {
	return utf8.ValidString(word) && !strings.ContainsFunc(word, isUnsafe) && !strings.ContainsAny(word, "\n\t")
}

// Unfiltered unwraps a Writer, for our own control sequences. It returns other streams unchanged.
func Unfiltered(stream io.Writer) io.Writer {
	if terminal, ok := stream.(*Writer); ok {
		return terminal.To
	}
	return stream
}

// Reader marks an input stream as interactive.
type Reader struct{ io.Reader }

// Width returns the number of columns of a terminal, or 0 if stream is not one.
func Width(stream any) int {
	const defaultWidth = 80
	switch stream := stream.(type) {
	case *Writer:
		return cmp.Or(Width(stream.To), defaultWidth)
	case *Reader:
		return cmp.Or(Width(stream.Reader), defaultWidth)
	case *os.File:
		if columns, ok := terminalColumns(stream); ok {
			return cmp.Or(columns, defaultWidth)
		}
	}
	return 0
}

func IsTerminal(stream any) bool { return Width(stream) > 0 }
