package harness

import (
	"errors"
	"fmt"
	"time"
)

// permanentError wraps an error that ends a Poll at once.
type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// Permanent marks an error after which it is useless to poll on.
func Permanent(err error) error { return permanentError{err} }

// Poll calls try until it returns nil. It returns the last error when the time is up, and at once an error
// that is marked by Stop.
func Poll(timeout time.Duration, try func() error) error {
	return PollEvery(10*time.Millisecond, timeout, try)
}

// PollEvery is Poll with a pause of its own, for questions that cost more.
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

// Await is Poll that fails the test. what completes the sentence "wait until …".
func Await(t T, timeout time.Duration, what string, try func() error) {
	t.Helper()
	if err := Poll(timeout, try); err != nil {
		t.Fatalf("wait until %s: %v", what, err)
	}
}
