package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"pipelinedht/cmd/dht/term"
)

// Confirmation is the question that a command asks before it destroys something, and the flag --yes that answers it.
type Confirmation struct {
	program *Program
	Yes     bool
}

// NewConfirmation adds --yes to the group.
func (p *Program) NewConfirmation(g FlagGroup, usage string) *Confirmation {
	c := &Confirmation{program: p}
	g.BoolVar(&c.Yes, "yes", false, usage)
	return c
}

// WouldAsk reports whether Ask shows its question: --yes is absent, and there is a terminal to see and answer it.
func (c *Confirmation) WouldAsk() bool {
	p := c.program
	isSeen := term.IsTerminal(p.Stdout) || term.IsTerminal(p.Stderr)
	return !c.Yes && isSeen && term.HasKeyboard(p.Stdin)
}

// Ask returns an error unless the user agrees. Where nobody can be asked it returns nil, so that scripts go on.
func (c *Confirmation) Ask(question string) error {
	if !c.WouldAsk() {
		return nil
	}
	if c.program.isCIJob() {
		c.program.Warnf("%s Going ahead, because CI is set.", question)
		return nil
	}
	return c.Require(question)
}

// isCIJob reports whether a CI system runs the program. Some give their jobs a terminal, at which nobody types.
func (p *Program) isCIJob() bool {
	value, _ := p.LookupEnv("CI")
	isSet, err := strconv.ParseBool(value)
	return err == nil && isSet
}

// Require is Ask for a command that needs --yes in a script.
func (c *Confirmation) Require(question string) error {
	return c.RequireWord(question+" Type yes to continue: ", "yes")
}

// RequireWord is Require with a prompt of its own, to which the user must type want.
func (c *Confirmation) RequireWord(prompt, want string) error {
	p := c.program
	switch {
	case c.Yes:
		return nil
	case !term.IsTerminal(p.Stdin):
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
	buf := make([]byte, len(p)) // an abandoned read must not write to p
	done := make(chan error, 1)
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
