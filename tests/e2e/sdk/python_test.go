//go:build e2e

package sdk_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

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
