package partition

import (
	"errors"
	"fmt"
	"strings"
)

// Errors that nodes send each other. Each says whether the operation took effect. Wrap them to add the reason.
var (
	// ErrUnavailable: nothing took effect, and nothing will. Retry later.
	ErrUnavailable = errors.New("unavailable, nothing took effect")
	// ErrNoSpace is an ErrUnavailable that lasts until disk space is freed. A retry does not help.
	ErrNoSpace = fmt.Errorf("%w: out of space", ErrUnavailable)
	// ErrOnlyReplicaCorrupt is an ErrUnavailable caused by corruption, and lasts until an operator acts.
	ErrOnlyReplicaCorrupt = fmt.Errorf("%w: the only replica in sync is damaged", ErrUnavailable)
	// ErrLocked is part of an ErrUnavailable for a key that has a transaction's intent.
	ErrLocked = errors.New("locked by a transaction")
	// ErrNodesMissing accompanies ErrUnavailable or ErrUnknown. A retry does not help until an operator starts the
	// missing nodes or gives them up.
	ErrNodesMissing = errors.New("nodes are missing")
	// ErrNotPrimary: nothing took effect, because this node is not the partition's primary. Retry with a newer map.
	ErrNotPrimary = errors.New("not the primary, nothing took effect")
	// ErrOldID: this attempt did nothing, and the operation ID is too old for the primary to tell whether an earlier
	// attempt took effect. See Op.MadeAfter.
	ErrOldID = errors.New("operation id too old")
	// ErrUnknown: the operation may have taken effect, or may take effect later.
	ErrUnknown = errors.New("outcome unknown")
)

// Reason returns the text of err without that of a leading ErrUnavailable, for messages that are not about a request.
func Reason(err error) string { return strings.TrimPrefix(err.Error(), ErrUnavailable.Error()+": ") }
