package main

import (
	"net"
	"path/filepath"
	"testing"
	"time"

	"pipelinedht/cmd/internal/node"
)

// systemd waits until a node has started, and the boot of the machine waits for systemd. A node that was told
// to leave its cluster stays not ready until it gets another order. So it must count as started.
func TestSystemdIsNotifiedReadyAfterLeave(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "notify")
	systemd, err := net.ListenPacket("unixgram", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	systemdService(socket).notifyReady(t.Context(), func() error { return node.ErrLeft })
	systemd.SetReadDeadline(time.Now().Add(10 * time.Second))
	text := make([]byte, 100)
	n, _, err := systemd.ReadFrom(text)
	if got := string(text[:n]); err != nil || got != "READY=1\nSTATUS=" {
		t.Errorf("systemd was told %q, %v, want READY=1", got, err)
	}
}
