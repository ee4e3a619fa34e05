package lines

import (
	"bufio"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

func TestReadReturnsLinesUnchanged(t *testing.T) {
	want := []string{"a\n", strings.Repeat("b", 15) + "\n", strings.Repeat("c", 16) + "\n", strings.Repeat("de", 50) + "\n", strings.Repeat("f", 32)}
	in := bufio.NewReaderSize(strings.NewReader(strings.Join(want, "")), 16)
	for i := range want {
		if got, err := Read(in); string(got) != want[i] || (err == io.EOF) != (i == len(want)-1) {
			t.Errorf("got %q, %v, want %q", got, err, want[i])
		}
	}
}

func TestReadAllReturnsPartialDataWhenReaderFails(t *testing.T) {
	for _, size := range []int{0, 1, 1 << 20, 2<<20 + 1} {
		want := strings.Repeat("abc", size)[:size]
		got, err := ReadAll(io.MultiReader(strings.NewReader(want), iotest.ErrReader(io.ErrUnexpectedEOF)))
		if got == nil || string(got) != want || err != io.ErrUnexpectedEOF {
			t.Errorf("%d bytes: got %d, %v", size, len(got), err)
		}
	}
}

// endless never ends. It leaves the buffer as it is, which here means zeros.
type endless struct{}

func (endless) Read(p []byte) (int, error) { return len(p), nil }

func TestMaxBytesIsExact(t *testing.T) {
	line := func(in io.Reader) ([]byte, error) { return Read(bufio.NewReaderSize(in, 64<<10)) }
	for name, read := range map[string]func(io.Reader) ([]byte, error){"line": line, "body": ReadAll} {
		sized := func(n int64) io.Reader {
			return io.MultiReader(io.LimitReader(endless{}, n-1), strings.NewReader("\n"))
		}
		if got, err := read(sized(MaxBytes)); len(got) != MaxBytes || err != nil {
			t.Errorf("a %s at the limit: got %d bytes, %v", name, len(got), err)
		}
		if _, err := read(sized(MaxBytes + 1)); !errors.Is(err, ErrTooLong) {
			t.Errorf("a %s over the limit: got %v", name, err)
		}
	}
}
