package importfile

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"math/bits"

	"github.com/klauspost/compress/zstd"

	"pipelinedht/cmd/internal/english"
)

// A zstd frame declares a window size, the maximum distance of a back-reference. The decoder allocates the whole window
// up front, and zstd --long=31 declares 2 GiB. If that much memory is not available, we rewrite the first frame's
// header with a smaller window. Most files still decode. A longer back-reference causes an error, never wrong output.

const (
	// maxZstdWindow is the largest window, which zstd --long=31 uses.
	maxZstdWindow = min(1<<31, math.MaxInt/2)
	// plainZstdWindow is the largest window without --long or --ultra. Windows are never reduced below it.
	plainZstdWindow = 8 << 20
	// zstdHeadroom is the memory reserved for the rest of the import, in bytes.
	zstdHeadroom = 64 << 20
)

// openZstd returns a zstd decompressor whose window fits into memory. obtainable returns how many of the wanted bytes
// the process can allocate.
func openZstd(in io.Reader, obtainable func(wanted int64) int64) (unpacked, error) {
	start, in, err := peek(in, zstd.HeaderMaxSize+1)
	if err != nil {
		return unpacked{}, err
	}

	// The garbage collector lets the heap grow to twice the window.
	affordable := uint64(max((obtainable(2*maxZstdWindow+zstdHeadroom)-zstdHeadroom)/2, plainZstdWindow))
	explain := damaged
	var h zstd.Header
	if h.Decode(start) == nil && windowOf(&h) > affordable { // the decoder reports a bad header
		needed := english.MiB(int64(min(windowOf(&h), maxZstdWindow)))
		explain = func(err error) error {
			return fmt.Errorf("%w, or decompressing it needs a window of %s, which exceeds the available memory: "+
				"raise the memory limit, or unpack it first with zstd -d --long=31", damaged(err), needed)
		}
		if in, err = withWindow(in, h.SingleSegment, affordable); err != nil {
			return unpacked{}, err
		}
	}

	z, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxZstdWindow))
	if err != nil {
		return unpacked{}, explain(err)
	}
	return unpacked{Reader: errorExplainer{z, explain}, compressed: true, close: z.Close}, nil
}

func windowOf(h *zstd.Header) uint64 {
	if h.SingleSegment {
		return h.FrameContentSize
	}
	return h.WindowSize
}

// withWindow rewrites the window size in the first frame's header. A frame starts with a magic number, a flags byte and
// a window byte. Single-segment frames omit the window byte, so it is inserted (RFC 8878).
func withWindow(in io.Reader, isSingleSegment bool, window uint64) (io.Reader, error) {
	const flagsAt, windowAt, singleSegmentFlag = 4, 5, 1 << 5
	header := make([]byte, windowAt+1)
	present := header
	if isSingleSegment {
		present = header[:windowAt]
	}
	if _, err := io.ReadFull(in, present); err != nil {
		return nil, err
	}

	header[flagsAt] &^= singleSegmentFlag
	header[windowAt] = windowDescriptor(window)
	return io.MultiReader(bytes.NewReader(header), in), nil
}

// windowDescriptor encodes a window size, rounding down. The format is a power of two of at least 1 KiB, plus zero to
// seven eighths of that power.
func windowDescriptor(window uint64) byte {
	log := bits.Len64(window) - 1
	eighths := (window >> (log - 3)) & 7
	return byte(log-10)<<3 | byte(eighths)
}
