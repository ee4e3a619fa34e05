//go:build e2e

package runbook_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// withoutRoot replaces the commands of production.md that need root or systemd. It drops install's mode and group.
const withoutRoot = `set -eu
systemctl() { :; }
install() { shift 4; cp "$@"; }
`

// The test pastes each block of production.md, with local addresses and directories, and starts the nodes and the backup
// with the settings that those blocks write.
func TestProductionRecipeSetsUpClusterMonitoringAndBackup(t *testing.T) {
	t.Parallel()
	harness.Need(t, "promtool", "curl")
	home, repository := harness.Dir(t, "office"), harness.Dir(t, "repository")
	d := &deployment{t: t, label: "production", replicas: 3, tokens: createCredentials(t, home)}
	for range founders {
		d.addNode()
	}
	addresses := strings.Join(d.addresses(), ",")

	// paste runs a block on a new machine, and returns the directory that stands in for its directories in /etc.
	paste := func(words, variables string) string {
		t.Helper()
		etc := t.TempDir()
		local := strings.NewReplacer("/etc/dht", etc, "/etc/prometheus", etc, "s3://bucket/production", repository,
			"10.0.0.1:9876,10.0.0.2:9876,10.0.0.3:9876", addresses)
		commands := withoutRoot + "NODES=" + addresses + " " + variables + "\n" + local.Replace(block{"production.md", words}.text(t))
		harness.ExpectExit(t, runIn(t, home, commands), harness.ExitOK)
		return etc
	}

	for _, n := range d.nodes {
		n.issueCertificate(home, "127.0.0.1")
		etc := paste("/etc/dht/dht.env", "ADDRESS=127.0.0.1 NAME="+n.name+" ZONE=zone-of-"+n.name)
		n.env = readEnvFile(t, filepath.Join(etc, "dht.env"))
		n.env["DHT_DATA_DIR"] = n.dataDir
		_, n.env["DHT_PORT"], _ = strings.Cut(n.address, ":")
		n.start()
	}
	p := &production{deployment: d, home: home, repository: repository}
	awaitStatus := func(words ...string) {
		t.Helper()
		harness.Await(t, waitTimeout, "the recipe's dht status succeeds", func() error {
			r := p.tryPaste(d.nodes[0], "dht status")
			for _, word := range words {
				if !strings.Contains(r.Stdout, word) {
					return fmt.Errorf("got %+v, want %q", r, word)
				}
			}
			return nil
		})
	}
	awaitStatus("healthy", "zone-of-peer1", "zone-of-peer2", "zone-of-peer3")

	harness.ExpectExit(t, runIn(t, home, "cp "+harness.Path(t, "deploy/alerts.yml")+" ."), harness.ExitOK)
	scrape := `promtool check config prometheus.yml &&
		curl -fsS --cacert ca.crt -H "Authorization: Bearer $(cat prometheus.token)" https://` + d.nodes[0].address + "/metrics"
	harness.ExpectExit(t, runIn(t, paste("prometheus.yml", ""), scrape), harness.ExitOK, "dht_ready")

	etc := paste("/etc/dht/backup.env", "AWS_REGION=unused AWS_ACCESS_KEY_ID=unused AWS_SECRET_ACCESS_KEY=unused")
	env := readEnvFile(t, filepath.Join(etc, "backup.env"))
	harness.ExpectExit(t, runIn(t, home, "cp ca.crt "+etc), harness.ExitOK) // the backup runs on a node, which has the CA
	newUnit(t, "backup", env, "backup", env["BACKUP_REPOSITORY"], "--every=1s").start()
	awaitStatus("the last restore point is")

	harness.ExpectExit(t, p.tryPaste(d.nodes[0], "dht put shop/catalog/1 kept"), harness.ExitOK)
	before := p.awaitPoint()
	undo := strings.ReplaceAll(block{"production.md", "--at $BEFORE"}.text(t), "s3://bucket/production", repository)
	commands := "set -e; dht del shop/catalog/1; BEFORE=" + before + "\n" + undo + "\ndht get shop/catalog/1"
	harness.ExpectExit(t, p.tryPaste(d.nodes[0], commands), harness.ExitOK, "kept")
}

// readEnvFile reads a file with one NAME=VALUE per line.
func readEnvFile(t *testing.T, path string) map[string]string {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	env := make(map[string]string)
	for _, line := range strings.Fields(string(text)) {
		name, value, _ := strings.Cut(line, "=")
		env[name] = value
	}
	return env
}
