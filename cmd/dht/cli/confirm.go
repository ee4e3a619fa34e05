package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"pipelinedht/cmd/dht/term"
)

// Confirm shows prompt and returns an error unless the user types want. Without a terminal it always fails.
func (p *Program) Confirm(prompt, want string) error {
	if !term.IsTerminal(p.Stdin) {
		return errors.New("nothing was changed: add --yes to do it")
	}
	screen := p.Stdout
	if !term.IsTerminal(screen) { // the question must not vanish in a file
		screen = p.Stderr
	}
	ctx, stop := Interruptible(context.Background())
	defer stop()
	fmt.Fprint(screen, prompt)
	line, err := bufio.NewReader(interruptibleReader{ctx, p.Stdin}).ReadString('\n')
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
