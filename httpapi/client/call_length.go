package client

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strconv"
)

// A listing is streamed, so a node knows its length only at the end. If the request has lastLinePreference, lengthHeader has
// the value lastLine, and the body ends with a line that states the length.
const (
	lastLine           = "last-line"
	lastLinePreference = "length=" + lastLine
)

// errCutOff means that a response seemed complete, but does not have the length that the node has stated.
var errCutOff = fmt.Errorf("%w: the body does not have the length that the node has sent", io.ErrUnexpectedEOF)

// wholeBody checks body against the length that the node has stated, if any, and returns it without a listing's last line.
// That line is recognized even if a proxy has removed the header that announces it, because it would pass for a key.
func (c *call) wholeBody(body []byte, h http.Header) ([]byte, error) {
	if c.isListing {
		if start := bytes.LastIndexByte(body, '{'); start >= 0 && isLastLine(body[start:], int64(start)) {
			return body[:start], nil
		}
	}
	if stated := h.Get(lengthHeader); stated != "" && stated != strconv.Itoa(len(body)) {
		return body, errCutOff
	}
	return body, nil
}

// isLastLine reports whether line, which starts at offset, ends a complete listing.
func isLastLine(line []byte, offset int64) bool {
	return bytes.HasSuffix(line, []byte("}\n")) && string(line) == fmt.Sprintf(`{"length":%d}`+"\n", offset)
}
