package importfile

import (
	"bytes"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
)

func TestZstdWindowShrinksToAvailableMemory(t *testing.T) {
	noise := make([]byte, 4<<10)
	rand.NewChaCha8([32]byte{}).Read(noise)
	near := slices.Concat(noise, make([]byte, plainZstdWindow+2<<20))
	far := slices.Concat(near, noise)

	for _, isSingleSegment := range []bool{false, true} {
		w := must(zstd.NewWriter(nil, zstd.WithWindowSize(2*plainZstdWindow), zstd.WithSingleSegment(isSingleSegment)))
		roundTrip := func(content []byte, memory int64) ([]byte, error) {
			u := must(openZstd(bytes.NewReader(w.EncodeAll(content, nil)), func(int64) int64 { return memory }))
			defer u.close()
			return io.ReadAll(u)
		}

		if got, err := roundTrip(near, zstdHeadroom); err != nil || !bytes.Equal(got, near) {
			t.Errorf("near matches: got %d bytes, error %v", len(got), err)
		}
		if got, err := roundTrip(far, zstdHeadroom); err == nil || !strings.Contains(err.Error(), "memory") || !bytes.HasPrefix(far, got) {
			t.Errorf("a far match: got %d bytes, error %v", len(got), err)
		}
		if got, err := roundTrip(far, 2*zstdHeadroom); err != nil || !bytes.Equal(got, far) {
			t.Errorf("a far match, with enough memory: got %d bytes, error %v", len(got), err)
		}
	}
}
