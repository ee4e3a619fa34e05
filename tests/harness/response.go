package harness

import (
	"errors"
	"slices"
	"strings"
)

// StatusOf returns the status of a response, including 4xx and 5xx. It fails the test if there was no response.
func StatusOf(t T, resp Response, err error) int {
	t.Helper()
	var statusErr *StatusError
	if err != nil && !errors.As(err, &statusErr) {
		t.Fatalf("no response: %v", err)
	}
	return resp.Status
}

// ExpectRejection fails the test unless the response has one of these statuses and a one-line, plain-text reason.
func ExpectRejection(t T, what string, resp Response, err error, status ...int) {
	t.Helper()
	if got := StatusOf(t, resp, err); !slices.Contains(status, got) {
		t.Errorf("%s: got %d %q, want status %v", what, got, resp.Body, status)
		return
	}
	line, ended := strings.CutSuffix(resp.Body, "\n")
	line = strings.TrimSuffix(line, "\r")
	if !ended || len(line) < 10 || strings.ContainsAny(line, "\r\n") {
		t.Errorf("%s: got %q, want one plain line that says what is wrong and what to do", what, resp.Body)
	}
	if kind := resp.Header.Get("Content-Type"); !strings.HasPrefix(kind, "text/plain") {
		t.Errorf("%s: Content-Type: got %q, want text/plain", what, kind)
	}
}
