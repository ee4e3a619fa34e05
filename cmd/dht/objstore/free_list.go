package objstore

import "bytes"

// freeList keeps large buffers for reuse. A sync.Pool would hold one back for each processor, and drop the others in a
// collection. Either makes a long upload allocate more buffers than it uses at once.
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
