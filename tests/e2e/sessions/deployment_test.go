//go:build e2e

package sessions_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// deployment is three nodes with TLS and tokens, and a project whose sites keep their sessions there.
type deployment struct {
	nodes  []*harness.Node
	sites  []site
	dir    string   // of the project, which also has the logs of its servers
	env    []string // of its programs
	python string   // the one that has Django
}

// site is one application in two server processes. Both frameworks have the same routes.
type site struct {
	name    string
	servers [2]*harness.Client
}

func deploy(t *testing.T) *deployment {
	t.Helper()
	harness.Need(t, "django-admin", "node", "npm", "tsc", "jest", "esbuild")
	d := &deployment{dir: harness.Dir(t, "project"), python: pythonOf(t, "django-admin")}
	d.writeProject(t)
	d.installPackages(t)
	d.startCluster(t)

	d.sites = []site{
		{"Django", [2]*harness.Client{
			d.serve(t, `"$PYTHON" -m gunicorn --preload --threads 8 --bind localhost:$PORT website:wsgi`),
			d.serve(t, `"$PYTHON" -m uvicorn --loop uvloop --host localhost --port $PORT website:asgi`),
		}},
		{"Express", [2]*harness.Client{
			d.serve(t, `node website.mjs $PORT ./guide.mjs`),
			d.serve(t, `node website.mjs $PORT ./guide_renewing.mjs`),
		}},
	}
	return d
}

// pythonOf returns the Python of an installation of Django.
func pythonOf(t *testing.T, djangoAdmin string) string {
	t.Helper()
	harness.Need(t, djangoAdmin)
	link, err := exec.LookPath(djangoAdmin)
	must(t, err)
	program, err := filepath.EvalSymlinks(link)
	must(t, err)
	return filepath.Join(filepath.Dir(program), "python3")
}

// writeProject copies the programs of testdata, and adds the guide's code as modules that they import.
func (d *deployment) writeProject(t *testing.T) {
	t.Helper()
	must(t, os.CopyFS(d.dir, os.DirFS("testdata")))

	code := make(map[string]string)
	for _, block := range harness.ReadPage(t, "docs/guides/sessions.md").Blocks {
		switch {
		case strings.Contains(block.Text, "Session.objects"):
			code["copy_sessions.py"] = block.Text
		case block.Language == "python":
			code["guide.py"] += block.Text
		case block.Language == "js":
			code["guide.mjs"] += block.Text
		}
	}

	// With touchAfter, no view of these tests would renew its session. So one of the two servers runs without it.
	before, after, found := strings.Cut(code["guide.mjs"], "touchAfter: 60")
	if !found {
		t.Fatal("the guide does not set touchAfter to 60")
	}
	code["guide_renewing.mjs"] = before + after

	for name, text := range code {
		must(t, os.WriteFile(filepath.Join(d.dir, name), []byte(text), 0o600))
	}
}

// installPackages installs what make dist builds. The npm packages of Express are the global ones.
func (d *deployment) installPackages(t *testing.T) {
	t.Helper()
	d.run(t, "sh", harness.Path(t, "deploy/package-clients.sh"), "v1.2.3", "dist")
	d.run(t, d.python, "-m", "pip", "install", "--no-index", "--find-links", "dist", "--target", ".", "pipelinedht")
	d.run(t, "npm", "install", "--prefix", ".", "--offline", "--no-audit", "./dist/dht-js-1.2.3.tgz")

	global := strings.TrimSpace(d.run(t, "npm", "root", "--global"))
	for _, name := range []string{"express", "express-session", "express-rate-limit", "@types"} {
		if _, err := os.Stat(filepath.Join(global, name)); err != nil {
			t.Fatalf("%v: see .ci/install", err)
		}
		// This fails if our package has brought in a framework.
		must(t, os.Symlink(filepath.Join(global, name), filepath.Join(d.dir, "node_modules", name)))
	}
}

func (d *deployment) startCluster(t *testing.T) {
	t.Helper()
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	tokens := harness.NewTokenFile(t)
	tokens.Add(t, "shop", "read:sessions/", "write:sessions/", "read:limits/", "write:limits/", "read:cache/", "write:cache/")

	d.nodes = harness.ClusterOf(t, 3, harness.Spec{Durable: true, Token: tokens.ByName["admin"], Args: []string{
		"--partitions", "16", "--access-log", "all", "--secret", harness.Secret, "--tokens", tokens.Path,
		"--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"),
	}})
	harness.AwaitAllVoters(t, d.nodes)

	d.env = []string{
		"DHT_ADDR=" + strings.Join(harness.Addresses(d.nodes), ","),
		"DHT_CA=" + ca.File("ca.crt"),
		"DHT_TOKEN=" + tokens.ByName["shop"],
		"SESSION_SECRET=a secret",
	}
}

// run runs a command in the project, and returns its standard output.
func (d *deployment) run(t *testing.T, line ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), line[0], line[1:]...)
	cmd.Dir = d.dir
	cmd.Env = append(os.Environ(), d.env...)
	cmd.Stderr = t.Output()

	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}

// serve starts a web server from a line of sh, and waits until it responds.
func (d *deployment) serve(t *testing.T, line string) *harness.Client {
	t.Helper()
	port := strconv.Itoa(harness.FreePort(t))
	log, err := os.Create(filepath.Join(d.dir, port+".log"))
	must(t, err)
	defer log.Close()

	// gunicorn leaves files in HOME.
	env := append([]string{"HOME=" + d.dir, "PORT=" + port, "PYTHON=" + d.python}, d.env...)
	process, err := harness.StartProcess([]string{"sh", "-c", "cd && exec " + line}, env, log)
	must(t, err)
	t.Cleanup(process.Terminate)

	server := harness.NewClient("localhost:" + port)
	harness.Await(t, time.Minute, line+" responds", func() error {
		_, err := (&visitor{}).post(server, "/user")
		return err
	})
	return server
}

// awaitHealthy waits until the cluster can bear the next fault.
func (d *deployment) awaitHealthy(t *testing.T) {
	t.Helper()
	for _, n := range d.nodes {
		harness.AwaitReadyz(t, n)
	}
	harness.AwaitSettled(t, d.nodes)
}
