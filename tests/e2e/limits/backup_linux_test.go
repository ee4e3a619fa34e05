//go:build e2e

package limits_test

import (
	"crypto/rand"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

func TestRepositorySurvivesFullDiskAndKill(t *testing.T) {
	t.Parallel()
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Args: []string{"--partitions", "4"}})
	disk := newSmallDisk(t)
	dir := filepath.Join(disk.dir, "repository") + "/"
	files := func() []string {
		names, err := filepath.Glob(dir + "*/*")
		must(t, err)
		return names
	}
	run := func(want string, args ...string) {
		t.Helper()
		harness.ExpectExit(t, harness.RunCLI(t, n, harness.ExitOK, args...), harness.ExitOK, want)
	}
	must(t, n.Put("first", "v"))
	run("full: 1 key", "backup", dir)
	whole := files()
	value := make([]byte, 1<<19)
	rand.Read(value)
	must(t, n.Put("large", string(value)))

	disk.fill(64 << 10)
	script, cause := `exec "$@"`, "no space left"
	if !disk.mounted {
		script, cause = "ulimit -f 128; "+script, "file too large"
	}
	out, err := exec.Command("sh", "-c", script, "sh", harness.Program(), "backup", dir, "--addr", n.Address()).CombinedOutput()
	isMarker := func(name string) bool { return filepath.Ext(name) == ".pending" } // it is empty, and the next run removes it
	if err == nil || !strings.Contains(string(out), cause) || !slices.Equal(slices.DeleteFunc(files(), isMarker), whole) {
		t.Fatalf("on a full disk: got %v, %q and the files %q", err, out, files())
	}
	must(t, os.Remove(disk.filler()))

	backup := exec.CommandContext(t.Context(), harness.Program(), "backup", dir, "--addr", stallSnapshots(t, n))
	must(t, backup.Start())
	harness.Await(t, time.Minute, "the point has its marker and a partial file", func() error {
		if names := files(); len(names) != len(whole)+2 {
			return fmt.Errorf("the files are %q", names)
		}
		return nil
	})
	must(t, backup.Process.Kill())
	backup.Wait()

	run("1 point can be restored", "restore", "--check", dir)
	run("increment: 1 key", "backup", dir)
	run("2 keys are now as in the backup", "restore", dir)
	if names := files(); len(names) != 2*len(whole) {
		t.Errorf("two points have the files %q", names)
	}
}

// stallSnapshots returns the address of a proxy that never responds with a snapshot. It gives its own address as the node's.
func stallSnapshots(t *testing.T, n *harness.Node) string {
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address()})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("snapshot") {
			<-r.Context().Done()
			return
		}
		r.Header.Del("Accept-Encoding")
		response := httptest.NewRecorder()
		forward.ServeHTTP(response, r)
		maps.Copy(w.Header(), response.Header())
		w.Header().Del("Content-Length")
		w.WriteHeader(response.Code)
		fmt.Fprint(w, strings.ReplaceAll(response.Body.String(), n.Address(), r.Host))
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}
