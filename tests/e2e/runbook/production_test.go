//go:build e2e

package runbook_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// production is a deployment with its backup service and an application.
type production struct {
	*deployment
	home       string // the operator's directory, with the credentials
	repository string
	backup     *unit
	shop       *shop
}

type shape struct {
	nodes, replicas int
	tls             bool              // the nodes also serve TLS, which commands pasted from the manual need
	program         string            // binary for the nodes and the backup service; "" means the binary under test
	env             map[string]string // extra environment variables for the nodes
}

func startProduction(t *testing.T, s shape) *production {
	dir := harness.Dir(t, "production")
	d := &deployment{
		t: t, label: "production", replicas: s.replicas,
		secretFile: filepath.Join(dir, "secret"), tokens: createCredentials(t, dir),
	}

	program := cmp.Or(s.program, harness.Program())
	for range s.nodes {
		n := d.addNode()
		n.program = program
		maps.Copy(n.env, s.env)
		if s.tls {
			n.issueCertificate(dir, "127.0.0.1")
		}
	}
	d.startNodes()
	d.awaitSettled()

	p := &production{deployment: d, home: dir, repository: dir + "/backups/", shop: openShop(d)}
	env := map[string]string{"DHT_ADDR": strings.Join(d.addresses(), ","), "DHT_TOKEN": d.tokens.ByName["backup"]}
	p.backup = newUnit(t, "backup", env, "backup", p.repository, "--every=1s", "--keep=7d")
	p.backup.program = program
	p.backup.start()
	p.awaitPoint()
	return p
}

// awaitPoint waits for a restore point that contains all writes made before the call, and returns its time. A restore
// point is timestamped just after its snapshot is taken, so the first one with a later time could still miss a write.
// awaitPoint therefore returns the second.
func (p *production) awaitPoint() string {
	p.t.Helper()
	called := time.Now()
	var later []string
	must(p.t, harness.PollEvery(300*time.Millisecond, waitTimeout, func() error {
		later = nil
		list := p.try("restore", p.repository, "--list")
		for line := range strings.Lines(list.Stdout) {
			text, _, _ := strings.Cut(line, " ")
			if at, err := time.Parse(time.RFC3339, text); err == nil && at.After(called) {
				later = append(later, text)
			}
		}
		if len(later) < 2 {
			return fmt.Errorf("the backup service adds no point: %+v", list)
		}
		return nil
	}))
	return later[1]
}

// awaitRecord waits until dht status shows a restore point newer than the call. If the cluster did not record new
// restore points, the backup alert would fire.
func (p *production) awaitRecord() {
	p.t.Helper()
	called := time.Now()
	must(p.t, harness.PollEvery(300*time.Millisecond, waitTimeout, func() error {
		var status struct{ Backup struct{ At time.Time } }
		err := json.Unmarshal([]byte(p.try("status", "-o", "json").Stdout), &status)
		if err == nil && status.Backup.At.Before(called) {
			return fmt.Errorf("the last point in the status is of %v", status.Backup.At)
		}
		return err
	}))
}

// takeFullBackup stops the backup service, takes a full backup as the base for later increments, and starts the service
// again.
func (p *production) takeFullBackup() {
	p.t.Helper()
	p.backup.stop()
	p.run("backup", p.repository, "--full")
	p.backup.start()
}

// audit checks that both the cluster and its latest backup contain exactly the acknowledged writes. It restores the
// backup into a spare node, following "Rehearse a restore" in the manual.
func (p *production) audit() {
	p.t.Helper()
	p.shop.pause()
	p.shop.compare("the cluster", p.run("export"))

	p.shop.resume()
	p.shop.pause()
	p.awaitPoint()
	p.run("restore", "--check", p.repository)
	spare := harness.Start(p.t, "spare", "--partitions", "4")
	harness.RunCLI(p.t, spare, harness.ExitOK, "restore", p.repository, "--at", "0s") // required after a loss of data
	p.shop.compare("the last point", harness.RunCLI(p.t, spare, harness.ExitOK, "export").Stdout)
}
