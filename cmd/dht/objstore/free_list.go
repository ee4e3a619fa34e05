package objstore

import "bytes"

// freeList keeps large buffers for reuse. A sync.Pool caches a buffer per processor and drops buffers during garbage
// collection, so a long upload would allocate more buffers than it needs.
type freeList chan *bytes.Buffer

// get returns an empty buffer with this capacity.
func (l freeList) get(capacity int) *bytes.Buffer {
	select {
	case buffer := <-l:
		if buffer.Cap() == capacity {
			buffer.Reset()
			return buffer
		}
	default:
	}
	return bytes.NewBuffer(make([]byte, 0, capacity))
}

// put keeps a buffer, unless the list is full.
func (l freeList) put(buffer *bytes.Buffer) {
	select {
	case l <- buffer:
	default:
	}
}
