package objstore

import (
	"runtime"
	"strings"
	"testing"
)

func TestUploadBufferIsReusedAfterGarbageCollection(t *testing.T) {
	b := &bucket{partSize: testPartSize, buffers: make(freeList, partBuffers)}
	first, err := b.readPart(strings.NewReader(content(2*testPartSize)), 0)
	must(t, err)
	b.buffers.put(first)
	runtime.GC()
	runtime.GC()

	second, err := b.readPart(strings.NewReader("rest"), 1)

	if err != nil || second != first || second.String() != "rest" {
		t.Errorf("got %q, %v in buffer %p, after %p", second, err, second, first)
	}
}
