//go:build e2e

package deploy_test

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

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
	check := harness.MatchIn(t, "deploy/Dockerfile", `HEALTHCHECK .* CMD \["/usr/bin/dht", "(.*)"\]`)
	// In a container the health check inherits the node's environment.
	if r := harness.Shell(t, `DHT_PORT=$1 "$0" "$2"`, strconv.Itoa(second.Port), check); r.Exit != 0 {
		t.Errorf("the health check of the container image, dht %s, at a node that is ready: got %+v", check, r)
	}
	must(t, second.Stop())
	awaitState(t, socket, "STOPPING=1\nEXTEND_TIMEOUT_USEC=75000000") // the shutdown timeout, plus time to close
}

// systemd before version 246 does not expand %l in the unit, so the node is started with the name "%l".
func TestSystemdNodeNameDefaultsToHostname(t *testing.T) {
	t.Parallel()
	name := harness.MatchIn(t, "deploy/dht.service", `DHT_NAME=(\S+)`)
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

// unitFile copies a unit to a directory of its own, with a program path that exists, and returns the copy.
func unitFile(t *testing.T, name string) string {
	t.Helper()
	unit, err := os.ReadFile(filepath.Join(moduleRoot, "deploy", name))
	must(t, err)
	file := filepath.Join(t.TempDir(), name)
	must(t, os.WriteFile(file, []byte(strings.ReplaceAll(string(unit), "/usr/bin/dht", "/bin/true")), 0o644))
	return file
}

func TestSystemdUnitIsValid(t *testing.T) {
	t.Parallel()
	harness.Need(t, "systemd-analyze")
	verify := exec.Command("systemd-analyze", "verify", "--man=no", unitFile(t, "dht.service"), unitFile(t, "dht-backup.service"))
	if out, err := verify.CombinedOutput(); err != nil || len(out) > 0 {
		t.Errorf("systemd-analyze verify: %v\n%s", err, out)
	}
}

// A node may wait for its peers indefinitely. The machine must finish booting without it.
func TestSystemdUnitDoesNotBlockBoot(t *testing.T) {
	t.Parallel()
	harness.Need(t, "/lib/systemd/systemd")
	file := unitFile(t, "dht.service")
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

// The unit does not restart a node that exits with the status for invalid settings. By default Go uses the same status
// for a crash, so a crashing node must exit differently.
func TestSystemdCanRestartAfterCrash(t *testing.T) {
	t.Parallel()
	const line = `"$0" serve --name peer1 --port "$1" & "$0" ready --wait --addr "localhost:$1" && kill -s "$2" $!; wait $!`
	for _, crash := range []string{"QUIT", "SEGV"} { // Go's runtime ends the process in both cases
		if r := harness.Shell(t, line, strconv.Itoa(harness.FreePort(t)), crash); r.Exit != 128+int(syscall.SIGABRT) {
			t.Errorf("a node that SIG%s ended: got exit status %d, want the one for SIGABRT", crash, r.Exit)
		}
	}
}
