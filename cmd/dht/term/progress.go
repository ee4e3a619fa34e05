package term

import (
	"fmt"
	"io"
	"sync/atomic"
)

// Progress is a status line. On a terminal each update overwrites the last one.
type Progress struct {
	To       io.Writer
	Terminal bool
	shown    atomic.Bool // atomic because the client's retry callback clears the line from another goroutine
}

func NewProgress(to io.Writer) *Progress { return &Progress{To: to, Terminal: IsTerminal(to)} }

// Show updates the line. text is not escaped, so it must not contain untrusted input.
func (p *Progress) Show(text string) {
	p.shown.Store(true)
	if p.Terminal {
		fmt.Fprintf(Unfiltered(p.To), "\r%s\x1b[K", text)
		return
	}
	fmt.Fprintln(p.To, text)
}

func (p *Progress) Clear() {
	if p.Terminal && p.shown.Load() {
		fmt.Fprint(Unfiltered(p.To), "\r\x1b[K")
	}
}
