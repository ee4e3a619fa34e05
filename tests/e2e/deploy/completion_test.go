//go:build e2e

package deploy_test

import (
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

func TestCompletionFileOfPackageLoadsInBash(t *testing.T) {
	t.Parallel()
	file, err := filepath.Abs("../../../deploy/completions/dht.bash")
	must(t, err)
	r := harness.Shell(t, `bash -c 'program=$0; dht() { "$program" "$@"; }; . "$1"; complete -p dht' "$0" "$1"`, file)
	if r.Exit != harness.ExitOK || !strings.Contains(r.Stdout, " dht\n") {
		t.Errorf("got %+v", r)
	}
}
