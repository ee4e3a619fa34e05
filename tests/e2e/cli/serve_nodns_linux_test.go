//go:build e2e

package cli_test

import (
	"os/exec"
	"testing"

	"pipelinedht/tests/harness"
)

// noDNSScript starts a node where no name resolves, not even localhost. It runs in its own network namespace, so no
// query leaves the machine.
const noDNSScript = `
set -e
ip link set lo up
mount --bind /dev/null /etc/hosts
mount --bind /dev/null /etc/resolv.conf
"$0" serve --name a &
trap 'kill -9 $!' EXIT
"$0" ready --wait --addr 127.0.0.1
"$0" ready --addr '[::1]'
`

func TestNodeStartsWithoutDNS(t *testing.T) {
	t.Parallel()
	harness.Need(t, "ip", "mount")
	harness.NeedPermission(t, "make a network and mounts of its own", "unshare", "--net", "--mount", "ip", "link")
	out, err := exec.Command("timeout", "60", "unshare", "--net", "--mount", "sh", "-c", noDNSScript, harness.Program()).CombinedOutput()
	if err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}
