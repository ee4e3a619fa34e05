//go:build rehearsal && linux

package rehearsal

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// commandTimeout bounds each script, and the wait for a background job to exit.
const commandTimeout = 3 * time.Minute

// bootScript is a machine's first process. It gives the machine its own /etc, /usr, /var and /run, and reaps orphans.
const bootScript = `
set -e
cd "$1"
mkdir -p var/lib var/log var/tmp
chmod 1777 var/tmp
for dir in etc usr; do
	mkdir $dir $dir.work
	mount -t overlay overlay -o "lowerdir=/$dir,upperdir=$1/$dir,workdir=$1/$dir.work" /$dir
done
mount -t tmpfs tmpfs /run
mount --bind var /var
mkdir -p /run/systemd/system
install "$3" /usr/bin/systemctl
hostname "$2"
mkdir home
sleep infinity &
wait
`

// machine simulates a host with Linux namespaces. All its processes exit with the test, even if the test crashes.
type machine struct {
	t                   *testing.T
	name, address, zone string
	dir                 string
	init                *harness.Process
	env                 []string // environment for every script
}

func bootMachine(t *testing.T, dir, name, address, zone string) *machine {
	t.Helper()
	m := &machine{t: t, name: name, address: address, zone: zone, dir: filepath.Join(dir, name)}
	m.env = []string{"PATH=/usr/bin:/usr/sbin:" + os.Getenv("PATH"), "HOME=" + m.home(""),
		"NAME=" + name, "ADDRESS=" + address, "ZONE=" + zone}
	harness.Must(t, os.Mkdir(m.dir, 0o755))
	var err error
	m.init, err = harness.StartProcess([]string{"unshare", "--net", "--mount", "--uts", "--pid", "--mount-proc", "--kill-child",
		"bash", "-c", bootScript, "boot", m.dir, name, harness.Path(t, "tests/rehearsal/testdata/systemctl.py")}, nil, os.Stderr)
	harness.Must(t, err)
	t.Cleanup(m.init.Kill)
	// bootScript creates the home directory after the mounts. A script that ran earlier could modify the real host's
	// files.
	harness.Await(t, time.Minute, name+" has booted", func() error {
		_, err := os.Stat(m.home(""))
		return err
	})
	return m
}

// home returns the path of a file in the directory in which scripts run.
func (m *machine) home(file string) string { return filepath.Join(m.dir, "home", file) }

func (m *machine) namespace(kind string) string {
	return fmt.Sprintf("/proc/%d/ns/%s", m.init.PID(), kind)
}

func (m *machine) command(ctx context.Context, script string, env []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "nsenter", "--net="+m.namespace("net"), "--mount="+m.namespace("mnt"), "--uts="+m.namespace("uts"),
		"--pid="+m.namespace("pid_for_children"), "bash", "-euo", "pipefail", "-c", "cd\n"+script)
	cmd.Env = append(append(cmd.Env, m.env...), env...)
	cmd.WaitDelay = time.Second
	return cmd
}

// try runs a script as root, and returns its standard output.
func (m *machine) try(script string, env ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	var stdout, stderr bytes.Buffer
	cmd := m.command(ctx, script, env)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("%s: %s: %w\n%.4000s%s", m.name, script, err, &stdout, &stderr)
	}
	return strings.TrimSpace(stdout.String()), nil
}

// run is like try, but fails the test if the script fails.
func (m *machine) run(script string, env ...string) string {
	m.t.Helper()
	out, err := m.try(script, env...)
	harness.Must(m.t, err)
	return out
}

// job is a command in the background.
type job struct {
	on     *machine
	name   string
	cmd    *exec.Cmd
	cancel context.CancelFunc
}

// start runs a command in the background. m.log(name) returns its output.
func (m *machine) start(name, command string, env ...string) *job {
	m.t.Helper()
	ctx, cancel := context.WithCancel(m.t.Context())
	script := fmt.Sprintf("echo $$ >/run/%[1]s.pid; exec %[2]s >/var/log/%[1]s.log 2>&1", name, command)
	j := &job{on: m, name: name, cmd: m.command(ctx, script, env), cancel: cancel}
	harness.Must(m.t, j.cmd.Start())
	return j
}

// interrupt sends SIGINT to the job. It fails if the job has already exited.
func (j *job) interrupt() error {
	_, err := j.on.try(fmt.Sprintf("kill -INT $(cat /run/%s.pid)", j.name))
	return err
}

func (j *job) wait() error {
	defer time.AfterFunc(commandTimeout, j.cancel).Stop()
	return j.cmd.Wait()
}

// log returns the output of a job or a service.
func (m *machine) log(name string) string {
	m.t.Helper()
	text, err := os.ReadFile(filepath.Join(m.dir, "var/log", name+".log"))
	harness.Must(m.t, err)
	return string(text)
}

func (m *machine) write(file, text string) {
	m.t.Helper()
	harness.Must(m.t, os.WriteFile(m.home(file), []byte(text), 0o600))
}

// send copies files to another machine.
func (m *machine) send(to *machine, files ...string) {
	m.t.Helper()
	m.run("cp "+strings.Join(files, " ")+` "$TO"`, "TO="+to.home(""))
}
