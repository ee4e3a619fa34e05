//go:build e2e

package deploy_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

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

// TestMakeDistBuildsPackages runs make dist on a tagged copy of the source, for this architecture and Windows only.
func TestMakeDistBuildsPackages(t *testing.T) {
	t.Parallel()
	harness.Need(t, "git", "make", "dpkg-deb", "npm", "tsc", "helm")
	needPythonBuildTools(t)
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
	run(checkout, "make", "dist", "PLATFORMS=windows/amd64 linux/"+runtime.GOARCH)
	dist := filepath.Join(checkout, "dist")
	files := run(dist, "sha256sum", "--check", "SHA256SUMS")
	for _, kind := range []string{
		"dht-linux-", "dht-windows-amd64.exe", "dht_1.8.7_", "dht-1.8.7-1.", // the programs, deb and rpm
		"pipelinedht-1.8.7-py3-none-any.whl", "dht-js-1.8.7.tgz", "pipelinedht-1.8.7.tgz", // the clients and the chart
	} {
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
