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

// Confirmation prompts the user before a destructive action. The flag --yes skips the prompt.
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

// WouldAsk reports whether Ask would show its question: --yes is absent, and the command runs in a terminal.
func (c *Confirmation) WouldAsk() bool {
	p := c.program
	isSeen := term.IsTerminal(p.Stdout) || term.IsTerminal(p.Stderr)
	return !c.Yes && isSeen && term.HasKeyboard(p.Stdin)
}

// Ask prompts the user, and returns an error unless the user agrees. Without a terminal, or in a CI job, it returns nil
// so that scripts continue.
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

// isCIJob reports whether the program runs in CI. Some CI systems give jobs a terminal, where a prompt would hang.
func (p *Program) isCIJob() bool {
	value, _ := p.LookupEnv("CI")
	isSet, err := strconv.ParseBool(value)
	return err == nil && isSet
}

// Require is like Ask, but never continues unconfirmed: without --yes, it fails if there is no terminal, and prompts
// even in a CI job.
func (c *Confirmation) Require(question string) error {
	return c.RequireWord(question+" Type yes to continue: ", "yes")
}

// RequireWord is like Require with a custom prompt. The user must type want to agree.
func (c *Confirmation) RequireWord(prompt, want string) error {
	p := c.program
	switch {
	case c.Yes:
		return nil
	case !term.IsTerminal(p.Stdin):
		return errors.New("nothing was changed: add --yes to confirm")
	}

	screen := p.Stdout
	if !term.IsTerminal(screen) { // keep the prompt visible when stdout is redirected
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
		return fmt.Errorf("nothing was changed: the answer was not %q", want)
	}
	return nil
}

// interruptibleReader is a reader whose Read returns as soon as ctx is done. It wraps standard input, because a signal
// that the command catches does not interrupt a blocked read.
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
