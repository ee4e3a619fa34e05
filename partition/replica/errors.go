package replica

import (
	"errors"
	"fmt"

	"pipelinedht/partition"
)

// Answers of a Node to its caller. None of them is sent to another node.
var (
	// ErrNeedRecord: the operation depends on the key's record. Call Node.Applied, read the record, and
	// propose again with the result.
	ErrNeedRecord = errors.New("read the record first")
	// ErrPending: the key has an open write; call Node.AwaitRead.
	ErrPending = errors.New("a write of the key is under way")
	// ErrRetry: the Node cannot tell; read again.
	ErrRetry = errors.New("read again")

	// ErrExpired: the key's value has expired. Carry out an OpExpire, then propose again.
	ErrExpired = errors.New("the value has expired")

	errNoTime  = fmt.Errorf("%w: the primary has yet to learn the cluster's clock", partition.ErrUnavailable)
	errNoLease = fmt.Errorf("%w: the lease from a follower has expired", partition.ErrUnavailable)
)
