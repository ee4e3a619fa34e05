package excerpt

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestHideSecretPathHidesOnlyPathsBelowNoExistingDirectory(t *testing.T) {
	for path, wantShown := range map[string]bool{
		filepath.Join(t.TempDir(), "tokens"):                true,
		filepath.Join(t.TempDir(), "not-mounted", "tokens"): true,
		"ZJ4XKQ7VB3DENM2PLW5RTY6NCA":                        false,
		"/k7Qm2vX39pL4/R8w/T5nA==":                          false,
		"k7Qm2vX39pL4/R8w/T5nA==":                           false,
	} {
		_, err := os.Open(path)
		if got := HideSecretPath(err).Error(); strings.Contains(got, path) != wantShown {
			t.Errorf("%s: got %q; want the path shown: %v", path, got, wantShown)
		}
	}
}

func TestHideSecretPathShowsOrdinaryPathBelowMissingDirectory(t *testing.T) {
	for path, wantShown := range map[string]bool{
		"config/dht/tokens":                    true,
		"/no-such-mount/k8s/node-certs/":       true,
		"~/dht/cluster-secret":                 true,
		"$CREDENTIALS_DIRECTORY/secret":        true,
		"Certificates/Peer1.key":               true,
		"prometheus.token":                     true,
		"0123456789abcdef0123456789abcdef":     false,
		"3f2b8c1e-9d4a-4e7b-8a6c-5d1f0e2b7c9a": false,
		"correct.horse.battery.staple":         false,
		"the secret of this token":             false,
		"k7qm2vx39pl4/r8w/t5nag==":             false,
	} {
		_, err := os.Open(path)
		if got := HideSecretPath(err).Error(); strings.Contains(got, path) != wantShown {
			t.Errorf("%s: got %q; want the path shown: %v", path, got, wantShown)
		}
	}
}
