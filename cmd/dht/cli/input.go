package cli

import (
	"io"
	"os"

	"pipelinedht/cmd/dht/term"
)

// OpenInput opens a file, or standard input if name is "-". If standard input is a terminal, it prints a prompt, in
// which the parameter what describes the expected input.
func (p *Program) OpenInput(name, what string) (io.ReadCloser, error) {
	if name != "-" {
		return os.Open(name)
	}
	if term.IsTerminal(p.Stdin) {
		p.Noticef("type %s, and end with %s", what, endOfInputKeys)
	}
	return io.NopCloser(p.Stdin), nil
}
