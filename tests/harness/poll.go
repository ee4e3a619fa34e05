package harness

import (
	"errors"
	"fmt"
	"time"
)

type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// Permanent wraps an error so that Poll returns it without retrying.
func Permanent(err error) error { return permanentError{err} }

// Poll calls try until it returns nil or a Permanent error. After the timeout it returns the last error.
func Poll(timeout time.Duration, try func() error) error {
	return PollEvery(10*time.Millisecond, timeout, try)
}

// PollEvery is Poll with a custom interval, for expensive checks.
func PollEvery(interval, timeout time.Duration, try func() error) error {
	deadline := time.Now().Add(timeout)
	ticker := time.NewTicker(interval)
	defer ticker.Stop()

	for {
		err := try()
		var permanent permanentError
		switch {
		case err == nil:
			return nil
		case errors.As(err, &permanent):
			return permanent.error
		case time.Now().After(deadline):
			return fmt.Errorf("after %v still: %w", timeout, err)
		}
		<-ticker.C
	}
}

// Await is like Poll, but fails the test on error, with the message "wait until <what>".
func Await(t T, timeout time.Duration, what string, try func() error) {
	t.Helper()
	if err := Poll(timeout, try); err != nil {
		t.Fatalf("wait until %s: %v", what, err)
	}
}
