package syntax

import "strconv"

// A proxy or a runtime may pass on the start of a response as if it were the whole, and Content-Length is absent or wrong
// behind a proxy that compresses. So a node states the length of the decoded body itself, in LengthHeader.
//
// A listing is streamed, so its length is known only at the end. If the request has "Prefer: length=last-line", the header
// has the value LastLine, and the body ends with the line of AppendLastLine.
const (
	LengthHeader = "DHT-Length"
	LastLine     = "last-line"
)

// AppendLastLine appends the line that follows the first length bytes of a complete body.
func AppendLastLine(buf []byte, length int64) []byte {
	return append(strconv.AppendInt(append(buf, `{"length":`...), length, 10), "}\n"...)
}
