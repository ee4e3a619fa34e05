package term

import (
	"io"
	"strings"
)

// MaxTextWidth is the maximum line length of prose. A narrow terminal lowers it.
const MaxTextWidth = 100

// TextWidth returns the maximum line length of prose on a stream.
func TextWidth(out io.Writer) int {
	columns := Width(out)
	if columns == 0 {
		return MaxTextWidth
	}
	return min(MaxTextWidth, max(columns-1, 40)) // some terminals wrap at the last column
}

// Wrap word-wraps text that starts at column, and indents the following lines to that column.
func Wrap(width, column int, text string) string {
	var wrapped strings.Builder
	col := column
	for i, word := range strings.Fields(text) {
		switch {
		case i == 0:
		case col+1+len(word) > width:
			wrapped.WriteString("\n" + strings.Repeat(" ", column))
			col = column
		default:
			wrapped.WriteByte(' ')
			col++
		}

		wrapped.WriteString(word)
		col += len(word)
	}
	return wrapped.String()
}
