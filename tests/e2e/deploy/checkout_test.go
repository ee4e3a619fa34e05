//go:build e2e

package deploy_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

// Git for Windows sets core.autocrlf by default.
func TestCheckoutIsTheSameWithAutoCRLF(t *testing.T) {
	t.Parallel()
	harness.Need(t, "git")
	clone := project{t, moduleRoot}
	checkOut := func(autoCRLF string) string {
		dir := t.TempDir()
		clone.run("git", "-c", "core.autocrlf="+autoCRLF, "checkout-index", "--all", "--prefix="+dir+"/")
		return dir
	}
	clone.run("diff", "-rq", checkOut("false"), checkOut("true"))
}
