package tests

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"pipelinedht/tests/harness"
)

// listenAsSystemd returns the notification socket of a Type=notify unit, and the environment that points to it.
func listenAsSystemd(t *testing.T) (*net.UnixConn, []string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "notify")
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	must(t, err)
	t.Cleanup(func() { socket.Close() })
	must(t, socket.SetReadDeadline(time.Now().Add(time.Minute)))
	return socket, []string{"NOTIFY_SOCKET=" + path}
}

// awaitState reads notifications until one contains words. No earlier one may report READY=1.
func awaitState(t *testing.T, socket *net.UnixConn, words string) {
	t.Helper()
	buf := make([]byte, 4096)
	for {
		n, err := socket.Read(buf)
		state := string(buf[:n])
		switch {
		case err != nil:
			t.Fatalf("wait until systemd is notified of %q: %v", words, err)
		case strings.Contains(state, words):
			return
		case strings.Contains(state, "READY=1"):
			t.Fatalf("systemd was notified of %q before %q", state, words)
		}
	}
}

func TestSystemdIsNotifiedOfReadyAndStopping(t *testing.T) {
	t.Parallel()
	first := harness.NewNode(t, harness.Spec{Name: "peer1"})
	port := harness.FreePort(t)
	socket, env := listenAsSystemd(t)
	second := harness.NewNode(t, harness.Spec{Name: "peer2", Env: append(env, "DHT_SHUTDOWN_TIMEOUT=1m"),
		Args: []string{"--join", fmt.Sprintf("localhost:%d", port)}})
	second.Launch(harness.FreePort(t))
	awaitState(t, socket, fmt.Sprintf("STATUS=this node waits for the node at localhost:%d", port))
	if r := harness.Exec(t, "", "ready", "--addr", second.Address()); r.Exit != 1 || !strings.Contains(r.Stderr, "waits for") {
		t.Errorf("dht ready: got %+v, want exit status 1 and why", r)
	}
	first.Launch(port)
	awaitState(t, socket, "READY=1")
	check := matchIn(t, "deploy/Dockerfile", `HEALTHCHECK .* CMD \["/usr/bin/dht", "(.*)"\]`)
	// In a container the health check inherits the node's environment.
	if r := harness.Shell(t, `DHT_PORT=$1 "$0" "$2"`, strconv.Itoa(second.Port), check); r.Exit != 0 {
		t.Errorf("the health check of the container image, dht %s, at a node that is ready: got %+v", check, r)
	}
	must(t, second.Stop())
	awaitState(t, socket, "STOPPING=1\nEXTEND_TIMEOUT_USEC=75000000") // the shutdown timeout, plus time to close
}

// The container image has no sleep(1), and Kubernetes cannot wait by itself before version 1.30.
func TestKubernetesPreStopHookRuns(t *testing.T) {
	t.Parallel()
	hook := matchIn(t, "deploy/kubernetes.yaml", `preStop: {exec: {command: \[/usr/bin/dht, (\w+), 5s\]}}`)
	if r := harness.Exec(t, "", hook, "10ms"); r.Exit != 0 {
		t.Errorf("dht %s: got %+v", hook, r)
	}
}

// The test maps the host names and ports of the Compose file to free ports of localhost.
func TestComposeServicesFormOneCluster(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(filepath.Join(moduleRoot, "deploy/compose.yml"))
	must(t, err)
	ports := make(map[string]int)
	for _, address := range regexp.MustCompile(`peer\d:9876\b`).FindAllString(string(text), -1) {
		if ports[address] == 0 {
			ports[address] = harness.FreePort(t)
		}
		text = []byte(strings.ReplaceAll(string(text), address, fmt.Sprint("localhost:", ports[address])))
	}
	var file struct {
		Services map[string]struct{ Environment map[string]string }
	}
	must(t, yaml.Unmarshal(text, &file))
	var nodes []*harness.Node
	for name, service := range file.Services {
		var env []string
		for variable, value := range service.Environment {
			env = append(env, variable+"="+value)
		}
		n := harness.NewNode(t, harness.Spec{Name: name, Env: env})
		n.Launch(ports[name+":9876"])
		nodes = append(nodes, n)
	}
	for _, n := range nodes {
		n.AwaitReady()
	}
	if len(nodes) != 3 {
		t.Errorf("got %d services", len(nodes))
	}
	harness.CheckPeers(t, nodes...)
}

// systemd before version 246 does not expand %l in the unit, so the node is started with the name "%l".
func TestSystemdNodeNameDefaultsToHostname(t *testing.T) {
	t.Parallel()
	name := matchIn(t, "deploy/dht.service", `DHT_NAME=(\S+)`)
	machine, err := os.Hostname()
	must(t, err)
	machine, _, _ = strings.Cut(machine, ".")
	n := harness.StartSpec(t, harness.Spec{Name: name})
	n.Name = machine
	harness.CheckPeers(t, n)

	older := harness.StartDurable(t, "peer1")
	must(t, older.Stop())
	older.SetArgs("--name", name)
	older.Restart()
	harness.CheckPeers(t, older)
}

// A package manager also calls the scripts of a package after an upgrade or a removal has failed.
func TestPackageScriptsKeepServiceRunning(t *testing.T) {
	t.Parallel()
	const restart, start = "deb-systemd-invoke restart dht.service", "deb-systemd-invoke start dht.service"
	for _, c := range []struct{ script, args, want string }{
		{"postinstall", "configure", restart},
		{"postinstall", "configure 1.0.0", restart},
		{"postinstall", "abort-upgrade 1.1.0", start},
		{"postinstall", "abort-remove", start},
		{"postinstall", "abort-deconfigure in-favour other 1.0", start},
		{"postinstall", "1", "systemctl preset dht.service\nsystemctl daemon-reload\nsystemctl try-restart dht.service"},
		{"postinstall", "2", "systemctl try-restart dht.service"},
		{"preremove", "remove", "deb-systemd-invoke stop dht.service"},
		{"preremove", "upgrade 1.1.0", ""},
		{"preremove", "0", "systemctl disable --now dht.service"},
		{"preremove", "1", ""},
	} {
		if got := runPackageScript(t, c.script, c.args); !strings.HasSuffix(got, c.want+"\n") || c.want == "" && got != "\n" {
			t.Errorf("%s %s: got the calls %q, want %q at the end", c.script, c.args, got, c.want)
		}
	}
}

// runPackageScript runs a maintainer script as root would on a machine with systemd. Stubs replace every program that
// would change this machine. It returns the calls of systemctl and deb-systemd-invoke, one per line.
func runPackageScript(t *testing.T, name, args string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(moduleRoot, "deploy", name+".sh"))
	must(t, err)
	dir := t.TempDir()
	script, calls := filepath.Join(dir, name), filepath.Join(dir, "calls")
	must(t, os.WriteFile(script, []byte(strings.ReplaceAll(string(text), "/run/systemd/system", dir)), 0o600))
	must(t, os.WriteFile(calls, []byte("\n"), 0o600))
	for _, tool := range []string{"getent", "useradd", "chgrp", "chmod", "deb-systemd-helper", "deb-systemd-invoke", "systemctl"} {
		stub := "#!/bin/sh\n"
		if strings.Contains(tool, "system") && tool != "deb-systemd-helper" {
			stub += `echo "` + tool + ` $*" >>` + calls
		}
		must(t, os.WriteFile(filepath.Join(dir, tool), []byte(stub), 0o700))
	}
	if r := harness.Shell(t, `PATH="$1:$PATH" sh -e "$2" $3`, dir, script, args); r.Exit != 0 || r.Stderr != "" {
		t.Errorf("%s %s: got %+v", name, args, r)
	}
	reported, err := os.ReadFile(calls)
	must(t, err)
	return string(reported)
}

// unitFile copies the unit to a directory of its own, with a program path that exists, and returns the copy.
func unitFile(t *testing.T) string {
	t.Helper()
	unit, err := os.ReadFile(filepath.Join(moduleRoot, "deploy/dht.service"))
	must(t, err)
	file := filepath.Join(t.TempDir(), "dht.service")
	must(t, os.WriteFile(file, []byte(strings.ReplaceAll(string(unit), "/usr/bin/dht", "/bin/true")), 0o644))
	return file
}

func TestLongSystemdUnitIsValid(t *testing.T) {
	t.Parallel()
	harness.Need(t, "systemd-analyze")
	if out, err := exec.Command("systemd-analyze", "verify", "--man=no", unitFile(t)).CombinedOutput(); err != nil || len(out) > 0 {
		t.Errorf("systemd-analyze verify: %v\n%s", err, out)
	}
}

// A node may wait for its peers indefinitely. The machine must finish booting without it.
func TestLongSystemdUnitDoesNotBlockBoot(t *testing.T) {
	t.Parallel()
	harness.Need(t, "/lib/systemd/systemd")
	file := unitFile(t)
	wants := filepath.Join(filepath.Dir(file), "multi-user.target.wants") // as "systemctl enable" makes it
	must(t, os.Mkdir(wants, 0o755))
	must(t, os.Symlink(file, filepath.Join(wants, "dht.service")))
	cmd := exec.Command("/lib/systemd/systemd", "--test", "--system", "--unit=multi-user.target") // prints what a boot would do
	cmd.Env = append(os.Environ(), "SYSTEMD_UNIT_PATH="+filepath.Dir(file)+":/lib/systemd/system")
	if os.Getuid() == 0 { // systemd --test refuses to run as root
		const nobody = 65534
		must(t, os.Chmod(filepath.Dir(filepath.Dir(file)), 0o755)) // the parent of the test's directories
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}
	out, err := cmd.Output()
	must(t, err)
	_, target, _ := strings.Cut(string(out), "-> Unit multi-user.target:")
	target, _, _ = strings.Cut(target, "-> Unit ")
	if !strings.Contains(target, "Wants: dht.service") || strings.Contains(target, "After: dht.service") {
		t.Errorf("multi-user.target: want dht.service started, and not waited for:\n%s", target)
	}
}

// An alert on a metric that no node exports would never fire.
func TestAlertsAndDashboardUseExistingMetrics(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Args: []string{"--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key")}})
	must(t, n.Put("k", "v"))
	resp, err := n.Do("GET", "/metrics", nil)
	must(t, err)
	for _, file := range []string{"deploy/alerts.yml", "deploy/grafana.json"} {
		text, err := os.ReadFile(filepath.Join(moduleRoot, file))
		must(t, err)
		names := regexp.MustCompile(`\b(dht|process)_\w+`).FindAllString(string(text), -1)
		if len(names) < 10 {
			t.Errorf("%s names only the metrics %q", file, names)
		}
		for _, name := range names {
			if !strings.Contains(resp.Body, "\n"+name+" ") && !strings.Contains(resp.Body, "\n"+name+"{") {
				t.Errorf("%s: no node has the metric %s", file, name)
			}
		}
	}
}

// TestLongMakeDistBuildsPackages runs make dist on a tagged copy of the source, for this architecture only.
func TestLongMakeDistBuildsPackages(t *testing.T) {
	t.Parallel()
	harness.Need(t, "git", "make", "dpkg-deb")
	run := func(dir, name string, args ...string) string {
		t.Helper()
		cmd := exec.Command(name, args...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s %q: %v\n%s", name, args, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	checkout := filepath.Join(t.TempDir(), "checkout")
	run(moduleRoot, "git", "init", "--quiet", checkout)
	here := []string{"--git-dir", checkout + "/.git", "--work-tree", ".", "-c", "user.name=a test", "-c", "user.email=test@localhost"}
	run(moduleRoot, "git", append(here, "add", "--all")...)
	run(moduleRoot, "git", append(here, "commit", "--quiet", "--message=all")...)
	run(checkout, "git", "reset", "--quiet", "--hard")
	run(checkout, "git", "tag", "v1.8.7")
	run(checkout, "make", "dist", "PLATFORMS=linux/"+runtime.GOARCH)
	dist := filepath.Join(checkout, "dist")
	files := run(dist, "sha256sum", "--check", "SHA256SUMS")
	for _, kind := range []string{"dht-linux-", "dht_1.8.7_", "dht-1.8.7-1."} { // the program, deb and rpm
		if !strings.Contains(files, kind) {
			t.Errorf("no %s… in %q", kind, files)
		}
	}
	if got := run(dist, "sh", "-c", "dpkg-deb --field *.deb Maintainer"); got != "a test <test@localhost>" {
		t.Errorf("the package's maintainer is %q", got)
	}
	want := fmt.Sprintf("dht v1.8.7 (commit %.12s, ", run(checkout, "git", "rev-parse", "HEAD"))
	if got := run(dist, "./dht-linux-"+runtime.GOARCH, "version"); !strings.HasPrefix(got, want) {
		t.Errorf("version: got %q, want %q…", got, want)
	}
}

// The unit forbids a restart after the exit status for invalid settings, which is also Go's default for a crash. So a
// crash must end the process in another way.
func TestSystemdCanRestartAfterCrash(t *testing.T) {
	t.Parallel()
	const line = `"$0" serve --name peer1 --port "$1" & "$0" ready --wait --addr "localhost:$1" && kill -s "$2" $!; wait $!`
	for _, crash := range []string{"QUIT", "SEGV"} { // Go's runtime ends the process in both cases
		if r := harness.Shell(t, line, strconv.Itoa(harness.FreePort(t)), crash); r.Exit != 128+int(syscall.SIGABRT) {
			t.Errorf("a node that SIG%s ended: got exit status %d, want the one for SIGABRT", crash, r.Exit)
		}
	}
}
