// Package lines reads lines and whole bodies up to a size limit, so that endless input cannot exhaust memory.
package lines

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
)

// MaxBytes is the maximum size of a line or body. It fits the largest value with every byte escaped as \u0000, plus the
// key and the other members. dht.py and dht.js use the same limit.
const MaxBytes = 6*(32<<20) + 1<<20

// ErrTooLong means that the input exceeds MaxBytes. The rest was not read.
var ErrTooLong = fmt.Errorf("longer than the limit of %d MiB", MaxBytes>>20)

// Read is like in.ReadBytes('\n'), but fails beyond MaxBytes. The line is valid only until the next read from in.
func Read(in *bufio.Reader) ([]byte, error) {
	line, err := in.ReadSlice('\n')
	if err != bufio.ErrBufferFull {
		return line, err
	}
	var long chunks
	for ; long.add(bytes.Clone(line)); line, err = in.ReadSlice('\n') {
		if err != bufio.ErrBufferFull {
			return long.join(), err
		}
	}
	return nil, fmt.Errorf("the line is %w", ErrTooLong)
}

// ReadAll is like io.ReadAll, but fails beyond MaxBytes.
func ReadAll(in io.Reader) ([]byte, error) {
	const chunkBytes = 1 << 20
	var all chunks
	for {
		var chunk bytes.Buffer
		if all.size > 0 {
			chunk.Grow(chunkBytes + bytes.MinRead)
		}

		n, err := chunk.ReadFrom(io.LimitReader(in, chunkBytes))
		if !all.add(chunk.Bytes()) {
			return nil, fmt.Errorf("the body is %w", ErrTooLong)
		}
		if err != nil || n < chunkBytes {
			return all.join(), err
		}
	}
}

// chunks collects input. A growing slice would take up to twice the limit before the input is rejected.
type chunks struct {
	all  [][]byte
	size int
}

// add appends a chunk, and reports whether the input is still within the limit.
func (c *chunks) add(chunk []byte) bool {
	c.all = append(c.all, chunk)
	c.size += len(chunk)
	return c.size <= MaxBytes
}

func (c *chunks) join() []byte {
	if len(c.all) == 1 {
		return c.all[0]
	}
	return bytes.Join(c.all, nil)
}
