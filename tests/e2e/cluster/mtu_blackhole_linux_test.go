//go:build e2e

package cluster_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// mtuBlackholeScript runs three nodes in a network namespace that drops all large packets to the third. It prints
// what dht status reports about that node, and the status codes of 20 writes.
const mtuBlackholeScript = `
set -e
ip link set lo up
cd "$1"
for i in 1 2 3; do
	"$2" serve --name n$i --host 127.0.0.$i --port 9876 --insecure --in-memory --join 127.0.0.1:9876 >n$i.log 2>&1 &
	nodes="$nodes $!"
done
trap 'kill -9 $nodes' EXIT
for i in 1 2 3; do "$2" ready --wait --addr 127.0.0.$i; done
nft 'add table ip t; add chain ip t o { type filter hook output priority 0; }'
nft 'add rule ip t o ip daddr 127.0.0.3 meta length > 1400 drop'
until "$2" status --addr 127.0.0.1 | grep 'n3 has a bad network'; do sleep 0.2; done
head -c 2000 /dev/urandom >value
for i in $(seq 20); do curl -s -T value -w '%{http_code}\n' 127.0.0.1:9876/db/$i; done
`

// An MTU black hole drops large data packets but lets small heartbeats through, so the node still appears to be up.
func TestMTUBlackholeAtOneNodeBlocksNoWrites(t *testing.T) {
	t.Parallel()
	harness.Need(t, "ip", "nft", "curl")
	harness.NeedPermission(t, "filter packets in a network of its own", "unshare", "--net", "nft", "list", "ruleset")
	dir := harness.Dir(t, "wrong-mtu")
	script := exec.Command("timeout", "120", "unshare", "--net", "bash", "-c", mtuBlackholeScript, "bash", dir, harness.Program())
	script.Stderr = os.Stderr
	out, err := script.Output()
	must(t, err)
	if writes := strings.Count(string(out), "\n200"); writes != 20 {
		t.Errorf("20 writes of 2 kB: %d were done:\n%s", writes, out)
	}
}
