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

// xzInput detects a truncated xz file by requiring a stream footer at EOF. Package xz reports a clean EOF if the input
// ends before a block or inside a block header.
type xzInput struct {
	in   io.Reader
	tail []byte // the possible footer: the last bytes read, with at most xzFooterBytes of zero padding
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
