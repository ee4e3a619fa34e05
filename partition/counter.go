package partition

import (
	"bytes"
	"errors"
	"strconv"
)

// MaxNumber is the maximum length of a counter's value in bytes, including white space.
const MaxNumber = 64

// ErrNoNumber is returned by Content.Number. Clients get it for Outcome.NoNumber.
var ErrNoNumber = errors.New("the key's value is not a whole number of 64 bits")

// Number returns the number that the content has in decimal digits. Blanks and line ends around it do not
// count, and an empty content is 0. Error: ErrNoNumber.
func (c Content) Number() (int64, error) {
	digits := bytes.Trim(c.Bytes, " \t\r\n")
	if len(c.Bytes) > MaxNumber || len(digits) > 0 && digits[0] == '+' {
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

// Add is one step of a counter. It changes the number that is the content of a key.
type Add struct {
	By  int64
	Max *int64 // a step up must not lead above it; nil: no limit
	Min *int64 // a step down must not lead below it; nil: no limit
}

// To returns the sum of a number and the step. False: the sum is out of bounds, or has more than 64 bits.
func (a *Add) To(number int64) (sum int64, ok bool) {
	sum = number + a.By // beyond 64 bits it goes on at the other end
	above := a.By > 0 && (sum < number || a.Max != nil && sum > *a.Max)
	below := a.By < 0 && (sum > number || a.Min != nil && sum < *a.Min)
	return sum, !above && !below
}
