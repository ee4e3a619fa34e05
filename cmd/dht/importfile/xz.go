package importfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"io"

	"github.com/ulikunitz/xz"
)

func newXZReader(in io.Reader) (io.Reader, error) {
	return xz.NewReader(bufio.NewReader(&xzInput{in: in}))
}

// xzInput fails unless the file ends with a stream footer. Package xz takes the end of the input in front of a block,
// or within a block's header, for the end of the stream.
type xzInput struct {
	in   io.Reader
	tail []byte // the last bytes before the zeros that may pad a stream, and some of those
}

// xzFooterBytes is the length of a footer: a CRC-32, the six bytes that it covers, and "YZ".
const xzFooterBytes = 12

// Read implements io.Reader.
func (r *xzInput) Read(p []byte) (int, error) {
	n, err := r.in.Read(p)
	r.tail = append(r.tail, p[:n]...)
	end := len(bytes.TrimRight(r.tail, "\x00"))
	start := max(end-xzFooterBytes, 0)
	if err == io.EOF && !isXZFooter(r.tail[start:end]) {
		err = io.ErrUnexpectedEOF
	}
	r.tail = append(r.tail[:0], r.tail[start:min(end+xzFooterBytes, len(r.tail))]...)
	return n, err
}

func isXZFooter(b []byte) bool {
	return len(b) == xzFooterBytes && string(b[10:]) == "YZ" && binary.LittleEndian.Uint32(b) == crc32.ChecksumIEEE(b[4:10])
}
