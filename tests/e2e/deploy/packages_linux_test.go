//go:build e2e

package deploy_test

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

const tryRestart = "deb-systemd-invoke try-restart dht.service"

// A package manager also calls the scripts of a package after an upgrade or a removal has failed.
func TestPackageScriptsKeepServiceRunning(t *testing.T) {
	t.Parallel()
	const restart, start = "deb-systemd-invoke restart dht.service", "deb-systemd-invoke start dht.service"
	for _, c := range []struct{ script, args, want string }{
		{"postinstall", "configure", restart},
		{"postinstall", "configure 1.0.0", "deb-systemd-invoke try-restart dht-backup.service\n" + tryRestart},
		{"postinstall", "abort-upgrade 1.1.0", ""},
		{"postinstall", "abort-remove", start},
		{"postinstall", "abort-deconfigure in-favour other 1.0", ""},
		{"postinstall", "1", "systemctl preset dht.service\nsystemctl daemon-reload\nsystemctl --quiet is-enabled dht-backup.service\n" +
			"systemctl try-restart dht-backup.service\nsystemctl try-restart dht.service"},
		{"postinstall", "2", "systemctl try-restart dht.service"},
		{"preremove", "remove", "deb-systemd-invoke stop dht-backup.service dht.service"},
		{"preremove", "upgrade 1.1.0", ""},
		{"preremove", "0", "systemctl disable --now dht-backup.service dht.service"},
		{"preremove", "1", ""},
	} {
		if got := runPackageScript(t, t.TempDir(), c.script, c.args); !strings.HasSuffix(got, c.want+"\n") || c.want == "" && got != "\n" {
			t.Errorf("%s %s: got the calls %q, want %q at the end", c.script, c.args, got, c.want)
		}
	}
}

// Removing the package stops the node. On reinstallation, postinstall gets the same arguments as in an upgrade, so only
// preinstall can tell that the node must be started.
func TestPackageStartsNodeWhenReinstalled(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	for _, step := range []struct{ args, want string }{
		{"install 1.0.0 1.1.0", "deb-systemd-invoke restart dht.service"},
		{"upgrade 1.0.0 1.1.0", tryRestart},
	} {
		runPackageScript(t, root, "preinstall", step.args)
		if got := runPackageScript(t, root, "postinstall", "configure 1.0.0"); !strings.Contains(got, step.want) {
			t.Errorf("%s: got the calls %q, want %q", step.args, got, step.want)
		}
	}
}

func TestPackagePurgeLeavesMountPoint(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	const busy = `#!/bin/sh
case "$*" in */var/lib/dht*) echo "Device or resource busy" >&2; exit 1 ;; esac`
	must(t, os.WriteFile(filepath.Join(root, "rm"), []byte(busy), 0o700))

	if got := runPackageScript(t, root, "postremove", "purge"); !strings.Contains(got, "daemon-reload") {
		t.Errorf("the script has not run to its end: got the calls %q", got)
	}
}

// runPackageScript runs a maintainer script as root would on a machine with systemd. Stubs replace every program that
// would change this machine. It returns the calls of systemctl and deb-systemd-invoke, one per line. dir stands for
// the machine's root.
func runPackageScript(t *testing.T, dir, name, args string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(moduleRoot, "deploy", name+".sh"))
	must(t, err)
	must(t, os.MkdirAll(filepath.Join(dir, "run/systemd/system"), 0o700))
	belowDir := strings.NewReplacer("/run/", dir+"/run/", "/etc/", dir+"/etc/", "/var/", dir+"/var/")
	script, calls := filepath.Join(dir, name), filepath.Join(dir, "calls")
	must(t, os.WriteFile(script, []byte(belowDir.Replace(string(text))), 0o600))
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

// TestMakeDistBuildsPackages runs make dist on a copy of the source. A soak run also tags the copy in git and builds
// for Windows.
func TestMakeDistBuildsPackages(t *testing.T) {
	t.Parallel()
	harness.Need(t, "git", "make", "dpkg-deb", "npm", "tsc", "helm")
	needPythonBuildTools(t)
	root, err := filepath.Abs(moduleRoot)
	must(t, err)
	checkout := newProject(t)
	checkout.run("git", "clone", "--quiet", strings.TrimPrefix(commitSource(t, root), "git+file://"), ".")
	version, platforms := releaseNumber(t), "linux/"+runtime.GOARCH
	wanted := []string{
		"dht-linux-", "dht_VERSION_", "dht-VERSION-1.", // the program, deb and rpm
		"pipelinedht-VERSION-py3-none-any.whl", "dht-js-VERSION.tgz", "pipelinedht-VERSION.tgz", // the clients and the chart
		"pipelinedht_bin-VERSION-py3-none-manylinux", "pipelinedht-bin-linux-", // the program for pip and npm
	}
	if soak.Enabled {
		version = "1.8.7"
		checkout.run("git", "tag", "v"+version)
		platforms += " windows/amd64"
		wanted = append(wanted, "dht-windows-amd64.exe", "pipelinedht_bin-VERSION-py3-none-win_amd64.whl", "pipelinedht-bin-win32-x64-VERSION.tgz")
	}

	checkout.run("make", "dist", "PLATFORMS="+platforms)
	dist := project{t, filepath.Join(checkout.dir, "dist")}
	files := dist.run("sha256sum", "--check", "SHA256SUMS")
	for _, name := range wanted {
		name = strings.ReplaceAll(name, "VERSION", version)
		if !strings.Contains(files, name) {
			t.Errorf("no %s… in %q", name, files)
		}
	}
	dist.expect("a test <test@localhost>\n", "sh", "-c", "dpkg-deb --field *.deb Maintainer")
	dist.expect("2\n", "sh", "-c", `dpkg-deb --contents *.deb | grep -c -e '/dht-backup.service$' -e '^-rw------- .*/backup.env$'`)
	// An upgrade keeps the operator's edits only to these files.
	dist.expect("/etc/dht/backup.env\n/etc/dht/dht.env\n", "sh", "-c", "dpkg-deb --info *.deb conffiles | sort")
	want := fmt.Sprintf("dht v%s (commit %.12s, ", version, checkout.run("git", "rev-parse", "HEAD"))
	if got := dist.run("./dht-linux-"+runtime.GOARCH, "version"); !strings.HasPrefix(got, want) {
		t.Errorf("version: got %q, want %q…", got, want)
	}
}
