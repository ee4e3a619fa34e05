package replica

import (
	"errors"
	"fmt"

	"pipelinedht/partition"
)

// Errors that tell the caller of a Node what to do next. None of them is sent to another node.
var (
	// ErrNeedRecord means that the operation depends on the key's record. Call Node.Applied, read the record, and
	// propose again with the result.
	ErrNeedRecord = errors.New("read the record first")
	// ErrPending means that the key has an uncommitted write. Call Node.AwaitRead.
	ErrPending = errors.New("a write to the key is in progress")
	// ErrRetry means that the read must start over.
	ErrRetry = errors.New("read again")

	// ErrExpired means that the key's value has expired. Execute an OpExpire, then propose again.
	ErrExpired = errors.New("the value has expired")

	errNoTime  = fmt.Errorf("%w: the primary has not synchronized its TTL clock yet", partition.ErrUnavailable)
	errNoLease = fmt.Errorf("%w: the lease from a follower has expired", partition.ErrUnavailable)
)
