package tests

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"pipelinedht/tests/harness"
)

func TestKubernetesManifestDisablesAutomaticRollout(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(filepath.Join(moduleRoot, "deploy/kubernetes.yaml"))
	must(t, err)
	specs := make(map[string]map[string]any)
	for document := range strings.SplitSeq(string(text), "\n---\n") {
		var object struct {
			Kind string
			Spec map[string]any
		}
		must(t, yaml.Unmarshal([]byte(document), &object))
		specs[object.Kind] = object.Spec
	}
	for _, c := range []struct{ kind, field, want, why string }{
		{"StatefulSet", "updateStrategy", "map[rollingUpdate:<nil> type:OnDelete]", "a RollingUpdate stops a pod while another is down"},
		{"StatefulSet", "podManagementPolicy", "Parallel", "a cold start needs it, and it cannot be changed by an apply"},
		{"PodDisruptionBudget", "maxUnavailable", "1", "evictions must leave a quorum"},
		{"PodDisruptionBudget", "selector", fmt.Sprint(specs["StatefulSet"]["selector"]), "it must cover the pods"},
	} {
		if got := fmt.Sprint(specs[c.kind][c.field]); got != c.want {
			t.Errorf("%s of the %s: got %s, want %s: %s", c.field, c.kind, got, c.want, c.why)
		}
	}
}

// fakeKubectl keeps each pod in a file, as "REVISION up" or "REVISION down". An evicted pod comes back at once,
// with the revision "new" and the state in $COMES_BACK. Evictions fail if $BUDGET is "none".
const fakeKubectl = `
[ "$1 $2" = "-n test" ] || exit 2
shift 2
case "$*" in
"get statefulset"*namespace*) echo test ;;
"get statefulset"*) echo 2 2 3 new ;;
"get pods"*) for pod in dht-*; do echo "$pod uid $(cut -d' ' -f1 "$pod")"; done ;;
exec*) grep -q up "$2" ;;
"create --raw /api/v1/namespaces/test/pods/"*/eviction*)
	cat >/dev/null
	[ "$BUDGET" != none ] || { echo disruption budget >&2; exit 1; }
	pod=$(basename "$(dirname "$3")")
	echo "new $COMES_BACK" >"$pod"
	printf '%s ' "$pod" >>evicted ;;
*) exit 2 ;;
esac
`

func TestKubernetesRolloutEvictsOnlyWhenSafe(t *testing.T) {
	t.Parallel()
	script, err := filepath.Abs(filepath.Join(moduleRoot, "deploy/kubernetes-rollout.sh"))
	must(t, err)
	for name, c := range map[string]struct{ pods, env, evicted, says string }{
		"all are up":             {"old up,old up,old up", "", "dht-2 dht-1 dht-0", "up to date"},
		"nothing to do":          {"new up,new up,new up", "", "", "up to date"},
		"dht-0 stays down":       {"old down,old up,old up", "COMES_BACK=down", "dht-0", "not ready: dht-0"},
		"dht-0 is missing":       {",old up,old up", "", "", "not ready: dht-0"},
		"two are down":           {"old down,old up,old down", "", "", "not ready: dht-0 dht-2"},
		"the update is broken":   {"old up,old up,old up", "COMES_BACK=down", "dht-2", "not ready: dht-2"},
		"it is rolled back":      {"new up,new up,broken down", "", "dht-2", "up to date"},
		"the budget is used up":  {"old up,old up,old up", "BUDGET=none", "", "disruption budget"},
		"the last one is broken": {"old up,new up,new up", "COMES_BACK=down", "dht-0", "not ready: dht-0"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			must(t, os.WriteFile(filepath.Join(dir, "fake"), []byte(fakeKubectl), 0o600))
			must(t, os.WriteFile(filepath.Join(dir, "evicted"), nil, 0o600))
			for i, pod := range strings.Split(c.pods, ",") {
				if pod != "" {
					must(t, os.WriteFile(filepath.Join(dir, fmt.Sprint("dht-", i)), []byte(pod+"\n"), 0o600))
				}
			}
			rollout := exec.Command("sh", "-c", `kubectl() { sh fake "$@"; }; . "$0"`, script, "-n", "test")
			rollout.Dir = dir
			rollout.Env = append(append(os.Environ(), "ROLLOUT_TIMEOUT=0", "COMES_BACK=up"), strings.Fields(c.env)...)
			output, failure := rollout.CombinedOutput()
			evicted, err := os.ReadFile(filepath.Join(dir, "evicted"))
			must(t, err)
			if strings.TrimSpace(string(evicted)) != c.evicted || !strings.Contains(string(output), c.says) || (failure == nil) != (c.says == "up to date") {
				t.Errorf("evicted %q and said %q (%v), want %q and %q", evicted, output, failure, c.evicted, c.says)
			}
		})
	}
}

// The container image has no sleep(1), and Kubernetes cannot wait by itself before version 1.30.
func TestKubernetesPreStopHookRuns(t *testing.T) {
	t.Parallel()
	hook := matchIn(t, "deploy/kubernetes.yaml", `preStop: {exec: {command: \[/usr/bin/dht, (\w+), 5s\]}}`)
	if r := harness.Exec(t, "", hook, "10ms"); r.Exit != 0 {
		t.Errorf("dht %s: got %+v", hook, r)
	}
}
