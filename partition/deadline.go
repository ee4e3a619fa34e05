package partition

import "fmt"

// ErrDeadline means that an attempt reached its primary after Op.Deadline, and had no effect.
var ErrDeadline = fmt.Errorf("%w: the write's deadline has passed", ErrUnavailable)

// IsLate reports whether the operation has a deadline that is not after now.
func (o *Op) IsLate(now Time) bool { return o.Deadline != 0 && o.Deadline <= now }
