package kv

import (
	"errors"
	"fmt"

	"pipelinedht/partition"
)

// Error is a refusal by the Service. Nothing took effect.
type Error struct {
	Code Code
	Err  error
	// Permission is what the caller lacks, as in the tokens file. It is empty if any token would do, and for other refusals.
	Permission string
}

func (e *Error) Error() string { return e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

// Code classifies an Error. Overload has no Code: it is partition.ErrUnavailable, like any other reason to retry.
type Code uint8

const (
	Invalid              Code = iota + 1 // the request is malformed
	NoToken                              // the caller needs a token, and has sent none
	Unauthenticated                      // its token or certificate is not valid
	PermissionDenied                     // the caller lacks a permission, or TLS
	KeyTooLong                           // see CheckKey
	ValueTooLarge                        // beyond Limits.ValueBytes
	TooLarge                             // beyond another limit
	WrongCluster                         // Err is a *WrongClusterError
	Locked                               // another client holds the lock that the caller wants
	NotLockHolder                        // the caller acts as the holder of a lock that another client holds
	Skipped                              // an earlier operation of the batch on the same key has an unknown outcome
	SlowReader                           // the client of a watch does not keep up
	Unsupported                          // the Table lacks an optional interface
	IdempotencyKeyReused                 // the idempotency key belongs to another request
)

func errorf(code Code, format string, args ...any) error {
	return &Error{Code: code, Err: fmt.Errorf(format, args...)}
}

// writeError returns err unchanged if it says that nothing took effect, or that the outcome is unknown. All other
// errors become partition.ErrUnknown.
func writeError(err error) error {
	for _, known := range []error{partition.ErrUnknown, partition.ErrUnavailable, partition.ErrNotPrimary, partition.ErrOldID} {
		if errors.Is(err, known) {
			return err
		}
	}
	return fmt.Errorf("%w: %w", partition.ErrUnknown, err)
}
