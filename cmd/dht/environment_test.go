package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestEnvironmentToleratesCRLFAndBOM(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("\uFEFF\r\nthe secret of this cluster\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	n := startNode(t, []string{"DHT_PARTITIONS=8\r", "DHT_LOG_LEVEL=info\r", "DHT_ZONE=a\r", "DHT_SECRET_FILE=" + secret + "\r", "DHT_NAME=\"peer1\""})
	if got := n.stderr.String(); !strings.Contains(got, "quotes or spaces around DHT_NAME count") {
		t.Errorf("a name with quotes: the node says %q", got)
	}
	runCLI(t, "", []string{"DHT_ADDR=" + n.address + "\r", "DHT_TIMEOUT= 9s\r"}, "put", "k", "v").expect(t, "put", exitOK, "")
}
