package httpapi

import (
	"bytes"
	"math/rand/v2"
	"net/http/httptest"
	"slices"
	"strconv"
	"testing"
)

// interruptedRecorder calls interrupt before it records each write, as if the client were slow.
type interruptedRecorder struct {
	*httptest.ResponseRecorder
	interrupt func()
}

func (r interruptedRecorder) Write(b []byte) (int, error) {
	r.interrupt()
	return r.ResponseRecorder.Write(b)
}

// expectWholeResponse writes a body of several pieces through a streamWriter, and checks what the client gets.
func expectWholeResponse(t *testing.T, seed byte, isHeldWhole bool, interrupt func()) {
	t.Helper()
	body := make([]byte, maxRecycledBytes+1000)
	rand.NewChaCha8([32]byte{seed}).Read(body)

	client := interruptedRecorder{httptest.NewRecorder(), interrupt}
	s := streamWriter{w: client, holdBytes: len(body) - 1}
	wantLength := ""
	if isHeldWhole {
		s.holdBytes = len(body)
		wantLength = strconv.Itoa(len(body))
	}

	for chunk := range slices.Chunk(body, listingBuffer) {
		if _, err := s.Write(chunk); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.finish(); err != nil {
		t.Fatal(err)
	}

	if !bytes.Equal(client.Body.Bytes(), body) {
		t.Fatalf("got %d bytes that differ from the %d that were written", client.Body.Len(), len(body))
	}
	if got := client.Header().Get("Content-Length"); got != wantLength {
		t.Fatalf("got the Content-Length %q, want %q", got, wantLength)
	}
}

// Other responses take pieces from the pool while the first is being sent, so a piece must not be recycled too early.
func TestResponseOfSeveralPiecesArrivesWhole(t *testing.T) {
	for _, isHeldWhole := range []bool{true, false} {
		expectWholeResponse(t, 1, isHeldWhole, func() { expectWholeResponse(t, 2, true, func() {}) })
	}
}
