package cli

import (
	"io"
	"os"

	"pipelinedht/cmd/dht/term"
)

// OpenInput opens a file, or standard input if name is "-". If standard input is a terminal, it prompts the user. The
// second argument describes the expected input, such as "the value".
func (p *Program) OpenInput(name, what string) (io.ReadCloser, error) {
	if name != "-" {
		return os.Open(name)
	}
	if term.IsTerminal(p.Stdin) {
		p.Noticef("type %s, and end with %s", what, endOfInputKeys)
	}
	return io.NopCloser(p.Stdin), nil
}
