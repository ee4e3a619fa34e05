package partition

import (
	"errors"
	"strings"
	"testing"
)

func TestCounterValueParsesOnlyAsDecimalInt64(t *testing.T) {
	for text, want := range map[string]int64{
		"": 0, "\n": 0, "0": 0, "-0": 0, "007": 7, " 42\r\n": 42, "\t-42 ": -42,
		"9223372036854775807": 1<<63 - 1, "-9223372036854775808": -1 << 63,
	} {
		if got, err := (Content{Bytes: []byte(text)}).Number(); got != want || err != nil {
			t.Errorf("%q is read as %d, %v, want %d", text, got, err, want)
		}
	}
	for _, text := range []string{
		"x", "-", "+1", "--1", "- 1", "1 2", "1_000", "1.0", "1e3", "0x10", "٣", "9223372036854775808", strings.Repeat("0", MaxNumber+1),
	} {
		if got, err := (Content{Bytes: []byte(text)}).Number(); !errors.Is(err, ErrNoNumber) {
			t.Errorf("%q is read as %d, %v, want ErrNoNumber", text, got, err)
		}
	}
}
