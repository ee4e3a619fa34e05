package httpapi_test

import (
	"errors"
	"io"
	"testing"
	"time"
)

// Some TLS clients take any end of the connection for the end of the response, even within a record.
func TestHTTP10ClientGetsInvalidTLSIfServerClosesWhileSendQueueIsFull(t *testing.T) {
	f := startWithLaxTLS(t)
	f.longList()

	c := f.dial(t)
	c.send(get10("/db?prefix="))
	if _, err := c.reader.Peek(1); err != nil {
		t.Fatal(err)
	}
	time.Sleep(200 * time.Millisecond) // lets the listing fill the send queue
	if err := f.server.Close(); err != nil {
		t.Error(err)
	}

	if n, err := io.Copy(io.Discard, c.reader); err == nil || errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("%d bytes end with %v, want an invalid TLS record", n, err)
	}
}
