//go:build e2e

package auth_test

import (
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

func TestCommandsOutliveFirstCertificate(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	n := harness.Start(t, "peer1", "--partitions", "4",
		"--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"), "--tls-ca", ca.File("ca.crt"))
	ca.Issue("web", 8*time.Second)

	var commands sync.WaitGroup
	for line, want := range map[string]string{
		`"$0" lock l --ttl 3s -- sh -c 'sleep 11; echo done'`: "done",
		`"$0" bench -t 9s --keys 10 -c 1`:                     "requests/s",
		// The watch ends when it prints a value to the closed pipe.
		`(sleep 9; while "$0" put k v; do sleep 0.1; done) >/dev/null & "$0" watch k | head -n 1; kill $!`: "put\tk\tv",
	} {
		commands.Go(func() {
			r := harness.Shell(t, `export DHT_CA="$1" DHT_CERT="$2" DHT_KEY="$3" DHT_ADDR="$4"; `+line,
				ca.File("ca.crt"), ca.File("web.crt"), ca.File("web.key"), n.Address())
			output := r.Stdout + r.Stderr
			if r.Exit != harness.ExitOK || !strings.Contains(output, want) || strings.Contains(output, "expired") || strings.Contains(output, "Unauthorized") {
				t.Errorf("%s: got exit status %d and %q, want %q and no error", line, r.Exit, output, want)
			}
		})
	}
	time.Sleep(time.Second)
	ca.Issue("web", time.Hour)
	commands.Wait()
}
