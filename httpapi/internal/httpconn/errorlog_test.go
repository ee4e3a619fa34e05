package httpconn

import (
	"log/slog"
	"strings"
	"testing"
)

func TestLogSamplingDoesNotSuppressPanic(t *testing.T) {
	var text strings.Builder
	log := newErrorLog(slog.New(slog.NewTextHandler(&text, nil)))
	for range 3 {
		log.Print("http: TLS handshake error from 192.0.2.1:1: EOF")
	}
	log.Print("http: panic serving 192.0.2.1:1: a fault\ngoroutine 1 [running]:")
	if n := strings.Count(text.String(), "\n"); n != 2 || !strings.Contains(text.String(), "goroutine 1") {
		t.Errorf("want a line about TLS and one about the panic, got:\n%s", text.String())
	}
}
