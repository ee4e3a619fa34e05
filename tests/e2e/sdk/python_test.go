//go:build e2e

package sdk_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

const (
	pythonPage = "docs/clients/python.md"

	// pythonWithLibraries is the interpreter for which .ci/install provides OpenTelemetry, freezegun, pytest and mypy.
	pythonWithLibraries = "python@libraries"
)

func TestPythonHookSuitePasses(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	runScript(t, packagedClients(t), []string{"DHT_ADDR=" + n.Address(), "PYTHONWARNINGS=error"}, "hook_test.py")
}

func TestPythonRecipeMakesOneSpanPerCallUnderItsParent(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	recipe := filepath.Join(t.TempDir(), "recipe.py")
	code := harness.MatchIn(t, pythonPage, "(?s)\n## Tracing\n.*?```python\n(.*?)```")
	must(t, os.WriteFile(recipe, []byte(strings.ReplaceAll(code, "localhost:9876", n.Address())), 0o600))

	got := runWithLibraries(t, []string{"DHT_ADDR=" + n.Address()}, "testdata/spans.py", recipe)

	const want = "one/get:UNSET one/list:UNSET one/put:UNSET root/add:UNSET sync/add:UNSET sync/put:ERROR " +
		"two/get:UNSET two/list:UNSET two/put:UNSET"
	if got != want {
		t.Errorf("got the spans %s, want %s", got, want)
	}
}

func TestPythonClientWorksUnderFrozenClocks(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	runWithLibraries(t, []string{"DHT_ADDR=" + n.Address()}, "testdata/frozen.py")
}

func TestPythonPageAndResultTypesPassStrictMypy(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	blocks := slices.DeleteFunc(harness.ReadPage(t, pythonPage).Blocks, func(b harness.CodeBlock) bool { return b.Language != "python" })
	if len(blocks) == 0 {
		t.Fatalf("%s has no examples", pythonPage)
	}
	for i, block := range blocks {
		if strings.Contains(block.Text, "cast(") || strings.Contains(block.Text, "type: ignore") {
			t.Errorf("this example overrides its types:\n%s", block.Text)
		}
		must(t, os.WriteFile(filepath.Join(dir, fmt.Sprintf("example%d.py", i+1)), []byte(block.Text), 0o600))
	}

	// On PYTHONPATH, the client counts as an installed package, whose own source is left to make lint.
	runWithLibraries(t, nil, "-m", "mypy", "--strict", "--cache-dir", t.TempDir(), dir, "testdata/result_types.py")
}

// runWithLibraries runs pythonWithLibraries with the client's package, and returns its output.
func runWithLibraries(t *testing.T, env []string, arguments ...string) string {
	t.Helper()
	harness.Need(t, pythonWithLibraries)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, pythonWithLibraries, arguments...)
	cmd.Env = slices.Concat(os.Environ(), env, []string{"PYTHONPATH=" + packagedClients(t), "PYTHONDONTWRITEBYTECODE=1"})
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%q: %v\n%s", arguments, err, out)
	}
	return string(out)
}

// The script brings its own fake node, and sets the clocks.
func TestPythonCacheSuitePasses(t *testing.T) {
	t.Parallel()
	runScript(t, packagedClients(t), []string{"PYTHONWARNINGS=error"}, "cache_test.py")
}

// The master opens the cache and then forks. If gevent is patched in first, the master's follower is a greenlet, which
// survives the fork.
func TestPythonCacheFollowsInMasterAndWorkerOfPreloadingGunicorn(t *testing.T) {
	t.Parallel()
	harness.Need(t, "gunicorn")
	for name, config := range map[string]string{
		"threads":                "threads = 4",
		"gevent after the fork":  "worker_class = 'gevent'",
		"gevent before the fork": "import gevent.monkey; gevent.monkey.patch_all(); worker_class = 'gevent'",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := harness.Start(t, "peer1", "--partitions", "4")
			must(t, n.Put("flags/color", "0"))
			site := startPreloadingGunicorn(t, n, config)

			for i := range 10 {
				want := fmt.Sprint(i)
				must(t, n.Put("flags/color", want))
				harness.Await(t, time.Minute, "both processes have the value "+want, func() error {
					master, err := n.Do("GET", "/db/seen-by-master", nil)
					must(t, err)
					if worker := pageOf(t, site); worker != want || (i > 0 && master.Body != want) {
						return fmt.Errorf("the worker has %q, and the master %q", worker, master.Body)
					}
					return nil
				})
			}
		})
	}
}

// startPreloadingGunicorn serves testdata/wsgi_cache.py with the single-file client, and returns its URL.
func startPreloadingGunicorn(t *testing.T, n *harness.Node, config string) string {
	t.Helper()
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	defer listener.Close()
	socket, err := listener.File()
	must(t, err)
	defer socket.Close()
	configFile := filepath.Join(t.TempDir(), "config.py")
	must(t, os.WriteFile(configFile, []byte(config), 0o600))

	cmd := exec.CommandContext(t.Context(), "gunicorn", "--config", configFile, "--preload", "--bind", "fd://3", "wsgi_cache")
	cmd.Dir, cmd.ExtraFiles, cmd.Stderr = "testdata", []*os.File{socket}, t.Output()
	cmd.Env = append(os.Environ(), "PYTHONPATH="+servedClients(t), "PYTHONDONTWRITEBYTECODE=1", "DHT_ADDR="+n.Address())
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // which ends the worker, too
	cmd.WaitDelay = time.Minute
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // it was interrupted
	return "http://" + listener.Addr().String()
}

func pageOf(t *testing.T, url string) string {
	t.Helper()
	client := http.Client{Timeout: time.Minute}
	resp, err := client.Get(url)
	must(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	must(t, err)
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("got %s from the application, want 200", resp.Status)
	}
	return string(body)
}
