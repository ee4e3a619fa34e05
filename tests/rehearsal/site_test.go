//go:build rehearsal && linux

package rehearsal

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

const (
	recipePage = "docs/operations/production.md"
	repository = "s3://bucket/production" // must match recipePage
)

var (
	zones = []string{"eu-1a", "eu-1b", "eu-1c"}
	// The manual assumes Amazon S3. These extra variables point its commands at the test's own S3 server.
	s3Endpoint = "AWS_ENDPOINT_URL=https://10.0.0.100:9000"
	s3Account  = []string{"AWS_REGION=eu-west-1", "AWS_ACCESS_KEY_ID=rehearsal", "AWS_SECRET_ACCESS_KEY=rehearsal-secret"}
)

// site holds all the machines of a rehearsal.
type site struct {
	t        *testing.T
	dir      string
	network  *network
	operator *machine // runs the operator's commands, the applications, Prometheus and S3
	nodes    []*machine
}

func newSite(t *testing.T) *site {
	s := &site{t: t, dir: harness.Dir(t, "machines"), network: &network{ports: make(map[netip.Addr]*port)}}
	s.operator = s.boot("office", "10.0.0.100", zones[2])
	s.operator.env = append(s.operator.env, s3Endpoint, "AWS_CA_BUNDLE=ca.crt")
	s.operator.env = append(s.operator.env, s3Account...)
	s.operator.run(`install "$PROGRAM" /usr/bin/dht`, "PROGRAM="+harness.Program())
	s.operator.run(s.recipe("openssl rand"))
	return s
}

func (s *site) boot(name, address, zone string) *machine {
	m := bootMachine(s.t, s.dir, name, address, zone)
	s.network.connect(s.t, m)
	return m
}

// recipe returns the code block of recipePage that contains words. Exactly one block must match.
func (s *site) recipe(words string) string {
	s.t.Helper()
	blocks := slices.DeleteFunc(harness.ReadPage(s.t, recipePage).Blocks, func(b harness.CodeBlock) bool {
		return !strings.Contains(b.Text, words)
	})
	if len(blocks) != 1 {
		s.t.Fatalf("%s has %d blocks with %q, want one", recipePage, len(blocks), words)
	}
	return blocks[0].Text
}

// nodeList returns the assignment of the NODES variable that the manual's commands use.
func (s *site) nodeList() string {
	var addresses []string
	for _, n := range s.nodes {
		addresses = append(addresses, n.address+":9876")
	}
	return "NODES=" + strings.Join(addresses, ",")
}

// install imitates rpm installing the package for commit, or for the working tree if commit is "".
func (s *site) install(m *machine, commit string, isUpgrade bool) {
	s.t.Helper()
	program := harness.Program()
	if commit != "" {
		program = harness.BuildCommit(s.t, commit)
	}
	for _, file := range []string{"dht.service", "dht.env", "postinstall.sh"} {
		if commit == "" {
			m.write(file, s.deployFile(file))
		} else {
			m.write(file, harness.FileOfCommit(s.t, commit, file))
		}
	}
	if commit == "" {
		m.write("dht-backup.service", s.deployFile("dht-backup.service"))
		m.write("backup.env", s.deployFile("backup.env"))
	}
	m.run(`install "$PROGRAM" /usr/bin/dht
		install -m 644 *.service /usr/lib/systemd/system/
		install -d /etc/dht
		for file in *.env; do [ -e /etc/dht/$file ] || install -m 640 $file /etc/dht/; done`, "PROGRAM="+program)
	if isUpgrade {
		m.run("sh postinstall.sh 2")
	} else {
		m.run("sh postinstall.sh 1 && systemctl enable --now dht")
	}
}

func (s *site) deployFile(name string) string {
	s.t.Helper()
	text, err := os.ReadFile(harness.Path(s.t, "deploy/"+name))
	harness.Must(s.t, err)
	return string(text)
}

// addNode boots the next machine, and starts a node on it.
func (s *site) addNode(commit string) {
	number := len(s.nodes) + 1
	n := s.boot(fmt.Sprint("peer", number), fmt.Sprint("10.0.0.", number), zones[len(s.nodes)%len(zones)])
	s.nodes = append(s.nodes, n)
	s.operator.run(s.recipe("subjectAltName"), "NAME="+n.name, "ADDRESS="+n.address)
	s.operator.send(n, "secret", "tokens", "ca.crt", n.name+".crt", n.name+".key")
	s.install(n, commit, false)
	if isShort() {
		n.run(fmt.Sprintf("echo DHT_REPLACE_AFTER=%v >>/etc/dht/dht.env", scaled(5*time.Minute)))
	}
	n.run(s.recipe("/etc/dht/dht.env"))
}

// operatorScript prefixes script with the environment that the manual sets up for the operator's shell.
func (s *site) operatorScript(script string) string {
	exports, _, _ := strings.Cut(s.recipe("dht status"), "\n")
	return s.nodeList() + "\n" + exports + "\n" + script
}

// awaitHealthy waits until all nodes are up and no replica is missing.
func (s *site) awaitHealthy() {
	s.t.Helper()
	s.await("the cluster is healthy", func() error {
		status, err := s.operator.try(s.recipe("dht status"), s.nodeList())
		if err == nil && strings.Count(status, " up  ") != len(s.nodes) {
			return fmt.Errorf("want %d nodes up:\n%s", len(s.nodes), status)
		}
		return err
	})
}

func (s *site) await(what string, try func() error) {
	s.t.Helper()
	if err := harness.PollEvery(time.Second, commandTimeout, try); err != nil {
		s.t.Fatalf("wait until %s: %v", what, err)
	}
}

// monitor starts or restarts Prometheus, with the current nodes as its targets.
func (s *site) monitor() {
	s.operator.write("alerts.yml", scaleDurations(s.deployFile("alerts.yml")))
	s.operator.run("install -d -o prometheus /var/lib/prometheus")
	s.operator.run(scaleDurations(s.recipe("prometheus.yml")), s.nodeList())
	s.await("Prometheus scrapes all nodes", func() error {
		targets, err := s.query(`up{job="dht"} == 1 and dht_ready`)
		if err == nil && len(targets) != len(s.nodes) {
			return fmt.Errorf("it has %q", targets)
		}
		return err
	})
}

// startBackup starts an S3 server on the operator's machine, and the continuous backup on a node in the same zone.
func (s *site) startBackup() {
	s.operator.run(s.recipe("subjectAltName") + "mkdir -p s3/bucket")
	s.operator.start("s3", `rclone serve s3 s3 --addr $ADDRESS:9000 --cert $NAME.crt --key $NAME.key \
		--auth-key $AWS_ACCESS_KEY_ID,$AWS_SECRET_ACCESS_KEY`)
	s.await("S3 listens", func() error {
		_, err := s.operator.try("curl -sS --cacert ca.crt $AWS_ENDPOINT_URL")
		return err
	})
	n := s.nodes[2]
	s.operator.send(n, "backup.token")
	n.run(fmt.Sprintf(`printf '%%s\n' %s AWS_CA_BUNDLE=/etc/dht/ca.crt >>/etc/dht/backup.env`, s3Endpoint))
	if isShort() {
		n.run(fmt.Sprintf("echo BACKUP_EVERY=%v >>/etc/dht/backup.env", scaled(time.Minute)))
	}
	n.run(s.recipe("/etc/dht/backup.env"), append(s3Account, s.nodeList())...)
	s.awaitRestorePoint()
}

// lastPointScript prints the time of the last restore point.
const lastPointScript = "dht restore " + repository + " --list | tail -n 1 | cut -d ' ' -f 1"

// awaitRestorePoint waits until the repository has a restore point that was taken after this call began.
func (s *site) awaitRestorePoint() {
	s.t.Helper()
	called := time.Now()
	s.await("there is a new restore point", func() error {
		last, err := s.operator.try(lastPointScript)
		if err != nil {
			return err
		}
		at, err := time.Parse(time.RFC3339, last)
		if err == nil && at.Before(called.Add(time.Second)) { // a point's timestamp is slightly later than its data
			return fmt.Errorf("the last one is of %s", last)
		}
		return err
	})
}

// roundTrip returns the fastest of ten TCP handshakes between the operator's machine and a node.
func (s *site) roundTrip(to *machine) time.Duration {
	s.t.Helper()
	seconds := s.operator.run(`for i in $(seq 10); do curl -sS -o /dev/null -w '%{time_connect}\n' $TO:9876/readyz; done |
		sort -n | sed -n 1p`, "TO="+to.address)
	d, err := time.ParseDuration(seconds + "s")
	harness.Must(s.t, err)
	return d
}
