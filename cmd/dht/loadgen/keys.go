package loadgen

import (
	"errors"
	"fmt"
)

// Keys are the keys of a load, numbered from 0. All have the same length. They have only letters, digits,
// '-', '.', '_' and '~', so that every protocol accepts them without a change.
type Keys interface {
	Count() int
	// Append appends the key with that number. Several goroutines may call it at the same time.
	Append(dst []byte, number int) []byte
}

// Numbered returns the keys that consist of a prefix and a number of twelve digits.
func Numbered(prefix string, count int) Keys { return numbered{prefix, count} }

type numbered struct {
	prefix string
	count  int
}

func (k numbered) Count() int { return k.count }

func (k numbered) Append(dst []byte, number int) []byte {
	var digits [12]byte
	for i := range digits {
		digits[len(digits)-1-i] = byte('0' + number%10)
		number /= 10
	}
	return append(append(dst, k.prefix...), digits[:]...)
}

// validateKeys returns an error if a load cannot use the keys. It checks only the first one.
func validateKeys(k Keys) error {
	if k == nil || k.Count() < 1 {
		return errors.New("the load needs at least one key")
	}
	first := k.Append(nil, 0)
	if len(first) == 0 {
		return errors.New("a key is empty")
	}

	for _, b := range first {
		isLetter := ('a' <= b && b <= 'z') || ('A' <= b && b <= 'Z')
		isDigit := '0' <= b && b <= '9'
		if !isLetter && !isDigit && b != '-' && b != '.' && b != '_' && b != '~' {
			return fmt.Errorf("the key %q contains %q: only letters, digits, '-', '.', '_' and '~' are allowed", first, b)
		}
	}
	return nil
}
