//go:build e2e

package auth_test

import (
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

func TestEncryptedKeyIsNamedWithAdviceThatDecryptsIt(t *testing.T) {
	t.Parallel()
	harness.Need(t, "openssl")
	ca := harness.NewCA(t)
	ca.Issue("tls", time.Hour)
	run := func(line string) string {
		r := harness.Shell(t, `cd "$1" && `+line, ca.Dir, harness.DeadAddress(t))
		return r.Stdout + r.Stderr
	}
	plain := string(ca.Read("tls.key"))

	for _, format := range []string{"", "-traditional"} {
		run(`openssl pkey -in tls.key -aes256 -passout pass:secret -out new.key ` + format + ` && mv new.key tls.key`)
		for _, line := range []string{
			`"$0" serve --name peer1 --port 0 --tls-cert tls.crt --tls-key tls.key`,
			`"$0" serve --name peer1 --port 0 --node-certs .`,
			`DHT_CERT=tls.crt DHT_KEY=tls.key "$0" get k --addr "https://$2"`,
		} {
			const want = "tls.key: the private key is encrypted, which is not supported: openssl pkey -in FILE -out NEW_FILE decrypts it"
			if got := run(line); !strings.Contains(got, want) {
				t.Errorf("%s: got %q, want %q", line, got, want)
			}
		}

		output := run(`openssl pkey -in tls.key -out new.key -passin pass:secret && mv new.key tls.key`)
		if got := string(ca.Read("tls.key")); got != plain {
			t.Errorf("the advice has left %q, want the original key: %s", got, output)
		}
	}
}
