//go:build e2e

package deploy_test

import (
	"fmt"
	"os"
	"path/filepath"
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

func TestHelmBackupRunsWithTokenAndTLS(t *testing.T) {
	t.Parallel()
	const backup = "Deployment/dht-backup"
	objects := renderChart(t, "dht", `{auth: {generate: true}, tls: {secretName: cert}, extraArgs: [--partitions=4],
  backup: {repository: /backup/production, claimName: nfs}}`)
	ca := harness.NewCA(t)
	ca.Issue("tls", time.Hour)
	n := startChartPod(t, objects, map[string]map[string][]byte{"cert": {"tls.crt": ca.Read("tls.crt"), "tls.key": ca.Read("tls.key")}})

	token := string(objects.secretFiles(t, "dht-tokens")["backup"])
	local := strings.NewReplacer("dht.prod.svc:9876", fmt.Sprint("localhost:", n.Port), "/etc/dht-ca", ca.Dir, "/backup", t.TempDir(),
		"map[secretKeyRef:map[key:backup name:dht-tokens]]", token)
	var env, args []string
	for name, value := range objects.podEnv(t, backup) {
		env = append(env, name+"="+local.Replace(value))
	}
	for _, arg := range objects.list(backup, podContainer+"args") {
		args = append(args, local.Replace(fmt.Sprint(arg)))
	}
	expectBackupRuns(t, n, env, args)
}
