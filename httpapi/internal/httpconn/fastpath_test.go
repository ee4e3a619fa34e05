package httpconn

import (
	"io"
	"runtime"
	"testing"
	"weak"
)

func TestFastPathLetsGoOfLargeRequestOnceItsBodyIsRead(t *testing.T) {
	const headBytes, bodyBytes, next = 100, 60_000, "GET"
	f := &fastPath{buffer: make([]byte, fastBuffer), in: append(make([]byte, headBytes+bodyBytes), next...)}
	f.fields.contentLength = bodyBytes
	request := weak.Make(&f.in[0])

	f.body.Reset(f.takeRequest(headBytes + bodyBytes))
	_, err := io.ReadFull(&f.body, make([]byte, bodyBytes))
	runtime.GC()

	if err != nil || request.Value() != nil || string(f.in) != next {
		t.Errorf("got %v, a retained buffer: %t, and the input %q; want only %q kept", err, request.Value() != nil, f.in, next)
	}
}
