//go:build e2e

package deploy_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"pipelinedht/tests/harness"
)

const manifestFile = "deploy/kubernetes.yaml"

func plainManifest(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(moduleRoot, manifestFile))
	must(t, err)
	return string(text)
}

// manifest holds Kubernetes objects by "Kind/name".
type manifest map[string]any

func parseManifest(t *testing.T, text string) manifest {
	t.Helper()
	objects := make(manifest)
	for documents := yaml.NewDecoder(strings.NewReader(text)); ; {
		var object any
		err := documents.Decode(&object)
		if errors.Is(err, io.EOF) {
			return objects
		}
		must(t, err)
		if object != nil {
			objects[fmt.Sprint(fieldAt(object, "kind"), "/", fieldAt(object, "metadata.name"))] = object
		}
	}
}

// fieldAt follows a path of keys and indexes, such as "spec.ports.0". It returns nil if nothing is there.
func fieldAt(value any, path string) any {
	for step := range strings.SplitSeq(path, ".") {
		switch v := value.(type) {
		case map[string]any:
			value = v[step]
		case []any:
			i, err := strconv.Atoi(step)
			if err != nil || i >= len(v) {
				return nil
			}
			value = v[i]
		default:
			return nil
		}
	}
	return value
}

func (m manifest) text(object, path string) string { return fmt.Sprint(fieldAt(m[object], path)) }

func (m manifest) list(object, path string) []any {
	items, _ := fieldAt(m[object], path).([]any)
	return items
}

// Paths in a StatefulSet or a Job.
const (
	podSpec      = "spec.template.spec."
	podContainer = podSpec + "containers.0."
)

// TestKubernetesManifestAppliesOverEachRelease is fast, but is not in make test because it needs the git history.
func TestKubernetesManifestAppliesOverEachRelease(t *testing.T) {
	t.Parallel()
	now := parseManifest(t, plainManifest(t))
	for _, commit := range harness.Releases(t) {
		released := parseManifest(t, harness.FileOfCommit(t, commit, filepath.Base(manifestFile)))
		for object := range released {
			if now[object] == nil {
				t.Errorf("%.7s has %s, which an apply would leave behind", commit, object)
			}
		}
		for _, path := range []string{
			"spec.selector", "spec.serviceName", "spec.podManagementPolicy", "spec.volumeClaimTemplates", // immutable
			podContainer + "volumeMounts", podSpec + "volumes", podSpec + "securityContext.runAsUser", // the way to data and secrets
		} {
			if got, want := now.text("StatefulSet/dht", path), released.text("StatefulSet/dht", path); got != want || want == "<nil>" {
				t.Errorf("%s: got %s, but %.7s has %s", path, got, commit, want)
			}
		}
		for _, arg := range released.list("StatefulSet/dht", podContainer+"args") {
			flag, _, _ := strings.Cut(fmt.Sprint(arg), "=")
			if (flag == "--name" || flag == "--data-dir") && !slices.Contains(now.list("StatefulSet/dht", podContainer+"args"), arg) {
				t.Errorf("nodes of %.7s find their data only with %s", commit, arg)
			}
		}
	}
}

func TestKubernetesManifestDisablesAutomaticRollout(t *testing.T) {
	t.Parallel()
	objects := parseManifest(t, plainManifest(t))
	for _, c := range []struct{ kind, field, want, why string }{
		{"StatefulSet", "updateStrategy", "map[rollingUpdate:<nil> type:OnDelete]", "a RollingUpdate stops a pod while another is down"},
		{"StatefulSet", "podManagementPolicy", "Parallel", "a cold start needs it, and it cannot be changed by an apply"},
		{"PodDisruptionBudget", "maxUnavailable", "1", "evictions must leave a quorum"},
		{"PodDisruptionBudget", "selector", objects.text("StatefulSet/dht", "spec.selector"), "it must cover the pods"},
	} {
		if got := objects.text(c.kind+"/dht", "spec."+c.field); got != c.want {
			t.Errorf("%s of the %s: got %s, want %s: %s", c.field, c.kind, got, c.want, c.why)
		}
	}
}

// fakeKubectl keeps each pod in a file, as "REVISION up" or "REVISION down". An evicted pod comes back at once,
// with the revision "new" and the state in $COMES_BACK. Evictions fail if $BUDGET is "none", or if no pod is up. The
// StatefulSet is $NAME, and has $REPLICAS pods.
const fakeKubectl = `
[ "$1 $2" = "-n test" ] || exit 2
shift 2
case "$*" in
"get statefulset $NAME "*namespace*) echo test ;;
"get statefulset $NAME "*) echo 2 2 "$REPLICAS" new ;;
"get pods -l app=$NAME "*) for pod in "$NAME"-*; do echo "$pod uid $(cut -d' ' -f1 "$pod")"; done ;;
exec*) grep -q up "$2" ;;
"create --raw /api/v1/namespaces/test/pods/"*/eviction*)
	cat >/dev/null
	[ "$BUDGET" != none ] && grep -q up "$NAME"-* || { echo disruption budget >&2; exit 1; }
	pod=$(basename "$(dirname "$3")")
	echo "new $COMES_BACK" >"$pod"
	printf '%s ' "$pod" >>evicted ;;
"delete --raw /api/v1/namespaces/test/pods/"*)
	cat >/dev/null
	pod=$(basename "$3")
	echo "new $COMES_BACK" >"$pod"
	printf 'deleted:%s ' "$pod" >>evicted ;;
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
		"the only pod is up":     {"old up", "", "dht-0", "up to date"},
		"the only pod is broken": {"broken down", "", "deleted:dht-0", "up to date"},
		"it has another name":    {"old up,new up,old up", "ROLLOUT_STATEFULSET=kv", "kv-2 kv-0", "up to date"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			statefulSet, renamed := strings.CutPrefix(c.env, "ROLLOUT_STATEFULSET=")
			if !renamed {
				statefulSet = "dht"
			}
			must(t, os.WriteFile(filepath.Join(dir, "fake"), []byte(fakeKubectl), 0o600))
			must(t, os.WriteFile(filepath.Join(dir, "evicted"), nil, 0o600))
			for i, pod := range strings.Split(c.pods, ",") {
				if pod != "" {
					must(t, os.WriteFile(filepath.Join(dir, fmt.Sprint(statefulSet, "-", i)), []byte(pod+"\n"), 0o600))
				}
			}

			rollout := exec.Command("sh", "-c", `kubectl() { sh fake "$@"; }; . "$0"`, script, "-n", "test")
			rollout.Dir = dir
			replicas := fmt.Sprint("REPLICAS=", 1+strings.Count(c.pods, ","))
			rollout.Env = append(os.Environ(), "ROLLOUT_TIMEOUT=0", "COMES_BACK=up", "NAME="+statefulSet, replicas)
			rollout.Env = append(rollout.Env, strings.Fields(c.env)...)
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
	hook := harness.MatchIn(t, manifestFile, `preStop: {exec: {command: \[/usr/bin/dht, (\w+), 5s\]}}`)
	if r := harness.Exec(t, "", hook, "10ms"); r.Exit != 0 {
		t.Errorf("dht %s: got %+v", hook, r)
	}
}
