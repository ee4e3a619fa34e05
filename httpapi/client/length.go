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
func wholeBody(body []byte, h http.Header) ([]byte, error) {
	switch stated := h.Get(lengthHeader); stated {
	case "":
	case lastLine:
		start := max(bytes.LastIndexByte(body, '{'), 0)
		if !isLastLine(body[start:], int64(start)) {
			return body, errCutOff
		}
		return body[:start], nil
	default:
		if length, err := strconv.Atoi(stated); err != nil || length != len(body) {
			return body, errCutOff
		}
	}
	return body, nil
}

// isLastLine reports whether line, which starts at offset, ends a complete listing.
func isLastLine(line []byte, offset int64) bool {
	return bytes.HasSuffix(line, []byte("}\n")) && string(line) == fmt.Sprintf(`{"length":%d}`+"\n", offset)
}
