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
