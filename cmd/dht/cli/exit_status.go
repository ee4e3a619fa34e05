package cli

import (
	"errors"
	"fmt"

	"pipelinedht/httpapi/client"
)

// Exit statuses, for scripts.
const (
	ExitOK              = 0
	ExitError           = 1 // failure; nothing changed unless the message says so
	ExitUsage           = 2 // the command line is wrong
	ExitNotFound        = 3 // the key has no value
	ExitConditionFailed = 4 // the condition of a write did not hold
	ExitUnknownOutcome  = 5 // the write may or may not have taken effect
)

// ExitStatus is an error that only sets the exit status. Any message has been printed already.
type ExitStatus int

func (e ExitStatus) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

// afterUnknownWrites is an error that stopped a command after some of its writes had an unknown outcome.
type afterUnknownWrites struct{ error }

func (e afterUnknownWrites) Unwrap() error { return e.error }

// ExitCode returns the exit status for the error that has ended a command.
func (p *Program) ExitCode(err error) int {
	switch {
	case !p.parsed, errors.Is(err, ErrUsage):
		return ExitUsage
	case errors.Is(err, client.ErrUnknown), errors.As(err, new(afterUnknownWrites)):
		return ExitUnknownOutcome
	case errors.Is(err, client.ErrCondition):
		return ExitConditionFailed
	}
	return ExitError
}
