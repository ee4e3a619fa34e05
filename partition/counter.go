package partition

import (
	"bytes"
	"errors"
	"strconv"
)

// MaxNumber is the maximum length of a counter's value in bytes, including white space.
const MaxNumber = 64

// ErrNoNumber means that a value cannot be used as a counter. Content.Number returns it, and clients get it when an add
// fails with Outcome.NoNumber.
var ErrNoNumber = errors.New("the key's value is not a whole number that fits in 64 bits")

// Number parses the content as a decimal integer, ignoring surrounding white space. Empty content is 0. The only
// error is ErrNoNumber.
func (c Content) Number() (int64, error) {
	digits := bytes.Trim(c.Bytes, " \t\r\n")
	hasPlus := len(digits) > 0 && digits[0] == '+'
	if len(c.Bytes) > MaxNumber || hasPlus {
		return 0, ErrNoNumber
	}
	if len(digits) == 0 {
		return 0, nil
	}

	n, err := strconv.ParseInt(string(digits), 10, 64)
	if err != nil {
		return 0, ErrNoNumber
	}
	return n, nil
}

// Add is an atomic increment or decrement of a counter.
type Add struct {
	By  int64
	Max *int64 // upper bound for the result of an increment; nil means no limit
	Min *int64 // lower bound for the result of a decrement; nil means no limit
}

// To returns number + a.By. ok is false if the sum is out of bounds or overflows.
func (a *Add) To(number int64) (sum int64, ok bool) {
	sum = number + a.By // may wrap around
	exceedsMax := a.Max != nil && sum > *a.Max
	exceedsMin := a.Min != nil && sum < *a.Min
	above := a.By > 0 && (sum < number || exceedsMax)
	below := a.By < 0 && (sum > number || exceedsMin)
	return sum, !above && !below
}
