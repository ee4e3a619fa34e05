//go:build e2e

package deploy_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// expectBackupRuns runs dht with a service's variables and arguments until it has saved a point, and stops it as a
// service manager does.
func expectBackupRuns(t *testing.T, n *harness.Node, env, args []string) {
	t.Helper()
	const line = `env $2 "$0" $3 >"$1" & until [ -s "$1" ] || ! kill -0 $!; do sleep 0.1; done; kill $!; wait $!`
	r := harness.Shell(t, line, filepath.Join(t.TempDir(), "log"), strings.Join(env, " "), strings.Join(args, " "))
	if r.Exit != 0 || r.Stderr != "" {
		t.Fatalf("dht %v: got %+v", args, r)
	}
	for _, step := range []struct {
		flags   string
		isShown bool
	}{{"", true}, {"--clear-backup", false}} {
		r = harness.Shell(t, `DHT_TOKEN=$1 "$0" status --addr "$2" $3`, n.Token, n.Address(), step.flags)
		if r.Exit != 0 || strings.Contains(r.Stdout, "the last restore point is") != step.isShown {
			t.Errorf("dht status %s: got %+v", step.flags, r)
		}
	}
}

func TestSystemdBackupRunsWithItsSettings(t *testing.T) {
	t.Parallel()
	const unit = "deploy/dht-backup.service"
	n := harness.Start(t, "peer1")
	env := append(strings.Fields(harness.MatchIn(t, unit, `\nEnvironment=(.*)`)), "DHT_ADDR="+n.Address())
	command := harness.MatchIn(t, unit, `ExecStart=/usr/bin/dht (.*)`)
	for _, setting := range env {
		name, value, _ := strings.Cut(setting, "=")
		command = strings.ReplaceAll(command, "${"+name+"}", value)
	}
	args := strings.Fields(command)
	args[1] = strings.ReplaceAll(args[1], "${BACKUP_REPOSITORY}", "")
	if r := harness.Exec(t, "", append(args, "--addr", n.Address())...); r.Exit != 2 {
		t.Errorf("without a repository: got %+v, want the status that prevents restarts", r)
	}

	args[1] = filepath.Join(t.TempDir(), "repository")
	if r := harness.Exec(t, "", append(args, "--addr", n.Address())...); r.Exit != 1 || !strings.Contains(r.Stderr, "mount") {
		t.Errorf("before the disk is mounted: got %+v, want a status that allows restarts", r)
	}

	must(t, os.Mkdir(args[1], 0o700))
	expectBackupRuns(t, n, env, args)
}

const backupDeployment = "Deployment/dht-backup"

func TestHelmBackupPodSavesAndRestoresWithTokenAndTLS(t *testing.T) {
	t.Parallel()
	const values = `{auth: {generate: true}, tls: {secretName: cert}, extraArgs: [--partitions=4],
  backup: {repository: /backup/production, claimName: nfs}}`
	objects := renderChart(t, "dht", values)
	ca := harness.NewCA(t)
	ca.Issue("tls", time.Hour)
	n := startChartPod(t, objects, map[string]map[string][]byte{"cert": {"tls.crt": ca.Read("tls.crt"), "tls.key": ca.Read("tls.key")}})
	harness.Load(t, harness.NumberedPairs("key", 1), n)

	tokens := objects.secretFiles(t, "dht-tokens")
	local := strings.NewReplacer(
		"dht.prod.svc:9876", fmt.Sprint("localhost:", n.Port), "/etc/dht-ca", ca.Dir, "/etc/dht-token", ca.Dir, "/backup", t.TempDir(),
		"map[secretKeyRef:map[key:backup name:dht-tokens]]", "outdated",
		"map[secretKeyRef:map[key:admin name:dht-tokens]]", "outdated",
	)
	localPod := func(objects manifest) (env, args []string) {
		mounted := regexp.MustCompile(`key:(\w+) path:token\b`).FindStringSubmatch(objects.text(backupDeployment, podSpec+"volumes"))
		ca.Write("token", tokens[mounted[1]])
		for name, value := range objects.podEnv(t, backupDeployment) {
			env = append(env, name+"="+local.Replace(value))
		}
		for _, arg := range objects.list(backupDeployment, podContainer+"args") {
			args = append(args, local.Replace(fmt.Sprint(arg)))
		}
		return env, args
	}

	env, args := localPod(objects)
	expectBackupRuns(t, n, env, args)

	env, args = localPod(renderChart(t, "dht", values, "--set", "backup.maintenance=true"))
	r := harness.Shell(t, `env $1 "$0" restore "$2" --overwrite --yes`, strings.Join(env, " "), local.Replace("/backup/production/"))
	if r.Exit != 0 || args[0] != "pause" {
		t.Errorf("in maintenance the pod runs %v, and a restore gives %+v", args, r)
	}
}

// An installation that sets its own token may lack the chart's token Secret, and a pod that mounts a missing Secret
// never starts.
func TestHelmBackupUsesTokenFromExtraEnv(t *testing.T) {
	t.Parallel()
	objects := renderChart(t, "dht", `backup: {repository: "s3://bucket/a", extraEnv: [{name: DHT_TOKEN, value: own}]}`)

	if pod := objects.text(backupDeployment, "spec.template"); strings.Contains(pod, "dht-token") {
		t.Errorf("the pod still uses the chart's token: %s", pod)
	}
}
