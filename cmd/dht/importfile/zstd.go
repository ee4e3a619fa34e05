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

// A zstd frame declares its window: how far back its matches may reach. The decoder allocates all of it at once, and
// zstd --long=31 declares 2 GiB. If the process cannot have that, the first frame's header is rewritten with a window
// that fits. Most files never reach further back. One that does fails at that match, and yields no wrong byte.

const (
	// maxZstdWindow is that of zstd --long=31, the largest.
	maxZstdWindow = min(1<<31, math.MaxInt/2)
	// plainZstdWindow is the largest without --long or --ultra. It is never reduced.
	plainZstdWindow = 8 << 20
	// zstdHeadroom is the memory for all else that an import does.
	zstdHeadroom = 64 << 20
)

// openZstd starts to decompress. obtainable is memlimit.Obtainable.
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
			return fmt.Errorf("%w, or it needs its whole window of %s, for which this process lacks the memory: "+
				"raise the limit, or unpack it first with zstd -d --long=31", damaged(err), needed)
		}
		if in, err = withWindow(in, h.SingleSegment, affordable); err != nil {
			return unpacked{}, err
		}
	}

	z, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxZstdWindow))
	if err != nil {
		return unpacked{}, explain(err)
	}
	return unpacked{Reader: damageReporter{z, explain}, compressed: true, close: z.Close}, nil
}

func windowOf(h *zstd.Header) uint64 {
	if h.SingleSegment {
		return h.FrameContentSize
	}
	return h.WindowSize
}

// withWindow rewrites the header of the frame that in starts with. That begins with a magic number, a byte of flags,
// and a byte for the window, which a single segment lacks (RFC 8878).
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

// windowDescriptor rounds a window down to a power of two from 1 KiB on, plus some eighths of that.
func windowDescriptor(window uint64) byte {
	log := bits.Len64(window) - 1
	eighths := (window >> (log - 3)) & 7
	return byte(log-10)<<3 | byte(eighths)
}
