//go:build e2e

package cli_test

import (
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

func TestServeBeyondLoopbackRequiresSecretAndTokens(t *testing.T) {
	t.Parallel()
	secret := []string{"--secret", "one of the tests"}
	tokens := []string{"--tokens", harness.NewTokenFile(t).Path}
	harness.ExpectCLIError(t, harness.ServeArgs(t, "peer1", "--in-memory", "--host", "0.0.0.0"), "--insecure")
	harness.ExpectCLIError(t, harness.ServeArgs(t, "peer1", append(tokens, "--in-memory", "--host", "0.0.0.0")...), "all nodes --secret-file")
	harness.ExpectCLIError(t, harness.ServeArgs(t, "peer1", append(secret, "--in-memory", "--host", "0.0.0.0")...), `"dht token admin >> tokens"`)
	harness.ExpectCLIError(t, harness.ServeArgs(t, "peer1", append(append(secret, tokens...), "--in-memory", "--host", "0.0.0.0")...), "reach this node")
	harness.ExpectCLIError(t, harness.ServeArgs(t, "peer1", "--tokens", "no-such-file"), "no-such-file")
	harness.ExpectCLIError(t, harness.ServeArgs(t, "peer1", "--in-memory", "--host", "0.0.0.0", "--insecure"), "reach this node")
	addresses, err := net.InterfaceAddrs()
	must(t, err)
	for _, address := range addresses {
		if ip, ok := address.(*net.IPNet); ok && ip.IP.IsGlobalUnicast() {
			harness.ExpectCLIError(t, harness.ServeArgs(t, "peer1", "--in-memory", "--host", ip.IP.String()), "--insecure")
		}
	}
}

// Other users of a machine must not read what a node stores, nor its secret.
func TestServeKeepsFilesPrivate(t *testing.T) {
	t.Parallel()
	dir := harness.Dir(t, "files")
	must(t, os.MkdirAll(filepath.Join(dir, "peer1"), 0o755))
	must(t, os.Chmod(filepath.Join(dir, "peer1"), 0o755)) // as an operator may have made it
	secret := filepath.Join(dir, "secret")
	must(t, os.WriteFile(secret, []byte("a secret of the tests"), 0o644))
	must(t, os.Chmod(secret, 0o644))
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Dir: dir, Durable: true, Args: []string{"--secret-file", secret}})
	n.AwaitLog("chmod o-r")
	inside, err := os.ReadDir(n.DataDir)
	must(t, err)
	for _, one := range inside {
		if info, err := one.Info(); err != nil || info.Mode().Perm()&0o077 != 0 {
			t.Errorf("others can open %s: %v, %v", one.Name(), info.Mode(), err)
		}
	}
	if len(inside) == 0 {
		t.Error("there are no files")
	}
}

func TestServeRejectsPortOrDataDirInUse(t *testing.T) {
	t.Parallel()
	n := harness.StartDurable(t, "peer1")
	must(t, n.Put("k", "v"))
	harness.ExpectCLIError(t, []string{"serve", "--name", "peer2", "--port", strconv.Itoa(n.Port)}, strconv.Itoa(n.Port))
	harness.ExpectCLIError(t, harness.ServeArgs(t, "peer1", "--data-dir", n.DataDir), n.DataDir)
	harness.ExpectCLIError(t, harness.ServeArgs(t, "peer2", "--data-dir", n.DataDir), n.DataDir)
	harness.CheckPeers(t, n)
	harness.Verify(t, harness.Pairs{"k": "v"}, n)
	must(t, n.Stop())

	// A data directory of a future format is left untouched.
	marker, newer := formatMarker(t, n.DataDir)
	must(t, os.Rename(marker, newer))
	harness.ExpectCLIError(t, harness.ServeArgs(t, "peer1", "--data-dir", n.DataDir), "newer")
	must(t, os.Rename(newer, marker))
	n.Restart()
	harness.Verify(t, harness.Pairs{"k": "v"}, n)
}

// formatMarker returns the file whose name holds the store's format version, and that name with a future version.
func formatMarker(t *testing.T, dir string) (marker, newer string) {
	t.Helper()
	must(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if strings.HasPrefix(filepath.Base(path), "marker.format-version.") {
			marker = path
		}
		return err
	}))
	if marker == "" {
		t.Fatalf("no format marker below %s", dir)
	}
	return marker, strings.TrimSuffix(marker, filepath.Ext(marker)) + ".999"
}

func TestServeRejectsFileAsDataDir(t *testing.T) {
	t.Parallel()
	file := filepath.Join(harness.Dir(t, "data"), "file")
	must(t, os.WriteFile(file, []byte("precious"), 0o600))
	harness.ExpectCLIError(t, harness.ServeArgs(t, "peer1", "--data-dir", file), file)
	harness.ExpectCLIError(t, harness.ServeArgs(t, "peer1", "--data-dir", filepath.Join(file, "below")), file)
	if got, err := os.ReadFile(file); err != nil || string(got) != "precious" {
		t.Errorf("the file afterwards: got %q, %v, want it as it was", got, err)
	}
}

// A supervisor would restart a misconfigured node for ever, so invalid settings have their own exit status.
func TestServeExitsWithUsageStatusOnInvalidSettings(t *testing.T) {
	t.Parallel()
	for _, host := range []string{"http://localhost", "localhost:9876", "[::1", "a b"} {
		if r := harness.Exec(t, "", harness.ServeArgs(t, "peer1", "--host", host)...); r.Exit != 2 {
			t.Errorf("--host %q: got %+v, want exit status 2", host, r)
		}
	}
	n := harness.StartDurable(t, "peer1")
	must(t, n.Put("k", "v")) // a node that was never used would take the other settings
	must(t, n.Stop())
	for _, line := range [][]string{harness.ServeArgs(t, "peer2"), harness.ServeArgs(t, "peer1", "--replicas", "2")} {
		if r := harness.Exec(t, "", append(line, "--data-dir", n.DataDir)...); r.Exit != 2 {
			t.Errorf("dht %q: got %+v, want exit status 2", line, r)
		}
	}
}
