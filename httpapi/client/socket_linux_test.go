//go:build !386

package client

import (
	"net"
	"net/http/httptest"
	"testing"
)

func TestKernelReportsRoundTripOfNewConnection(t *testing.T) {
	server := httptest.NewServer(nil)
	defer server.Close()
	conn, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	if socketRoundTrip(conn) == 0 {
		t.Error("got no estimate")
	}
}
