//go:build e2e

package sdk_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"pipelinedht/tests/e2e/internal/chromium"
	"pipelinedht/tests/harness"
)

// The script brings its own fake nodes and clocks.
func TestJavaScriptCacheSuitePasses(t *testing.T) {
	t.Parallel()
	runScript(t, packagedClients(t), nil, "cache_test.mjs")
}

func TestJavaScriptHookSuitePasses(t *testing.T) {
	t.Parallel()
	for name, clients := range map[string]string{"node": servedClients(t), "node_http": packagedClients(t)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runScript(t, clients, []string{"DHT_ADDR=" + harness.Start(t, "peer1", "--partitions", "4").Address()}, "hook_test.mjs")
		})
	}
}

// The script also shows that a closed cache lets the process exit, and that an idle one does not fail.
func TestJavaScriptCacheIsStaleAfterSIGSTOP(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	runScript(t, packagedClients(t), []string{"DHT_ADDR=" + n.Address()}, "stopped_cache.mjs")
}

func TestBrowserCacheIsStaleAfterTabWasFrozen(t *testing.T) {
	t.Parallel()
	const freeze = 47 * time.Second // more than maxStale and the 45 s that a report can take
	n := harness.Start(t, "peer1", "--partitions", "4")
	must(t, n.Put("flags/k", "old"))
	var front balancer
	front.node.Store(n)
	p := chromium.OpenPage(t, harness.NewServer(t, &front).URL+"/driver")
	setState := func(state page.SetWebLifecycleStateState) {
		p.Do(chromedp.Func(func(ctx context.Context, target *chromedp.Target) error {
			_, err := cdp.Call(ctx, target, page.SetWebLifecycleState, page.SetWebLifecycleStateParams{State: state})
			return err
		}))
	}
	p.Run(`void import("/client/dht.js").then(async ({ Table }) => {
		const cache = await new Table().cache("flags/", { maxStale: 1 })
		globalThis.read = () => { try { return cache.get("flags/k").text } catch (error) { return error.name } }
		document.onresume = async () => {
			const atOnce = read()
			await cache.waitCurrent()
			globalThis.afterResume = atOnce + ", then " + read()
		}
	})`)
	p.AwaitTrue(`globalThis.read?.() === "old"`)

	setState(page.SetWebLifecycleStateStateFrozen)
	must(t, n.Put("flags/k", "new"))
	time.Sleep(freeze)
	setState(page.SetWebLifecycleStateStateActive)

	p.AwaitTrue("globalThis.afterResume")
	if got, want := p.Eval("afterResume"), "Stale, then new"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	must(t, n.Put("flags/k", "newest"))
	p.AwaitTrue(`document.hidden && read() === "newest"`)
}

// javaScriptExamples writes the examples of the JavaScript page into a project with the libraries that they import. An example
// becomes TypeScript, unless it has its types in comments. It returns the project's folder, the examples by file name, and npm's
// global folder.
func javaScriptExamples(t *testing.T) (project string, examples map[string]string, global string) {
	t.Helper()
	harness.Need(t, "npm")
	out, err := exec.Command("npm", "root", "--global").Output()
	must(t, err)
	project, global = t.TempDir(), strings.TrimSpace(string(out))
	must(t, os.Symlink(global, filepath.Join(project, "node_modules")))

	examples = make(map[string]string)
	for i, block := range harness.ReadPage(t, "docs/clients/javascript.md").Blocks {
		if block.Language != "js" {
			continue
		}
		name := fmt.Sprintf("example%d.mts", i)
		if strings.Contains(block.Text, "/** @") {
			name = fmt.Sprintf("example%d.mjs", i)
		}
		examples[name] = block.Text
		must(t, os.WriteFile(filepath.Join(project, name), []byte(block.Text), 0o600))
	}
	return project, examples, global
}

func TestJavaScriptExamplesCompileWithStrictAndWithoutCasts(t *testing.T) {
	t.Parallel()
	harness.Need(t, "tsc")
	project, examples, _ := javaScriptExamples(t)
	cast := regexp.MustCompile(`\*/ *\(|@ts-|[{<]any\b`) // The examples run as JavaScript, which has no other casts.
	for name, text := range examples {
		if cast.MatchString(text) {
			t.Errorf("%s has a cast:\n%s", name, text)
		}
	}
	config := fmt.Sprintf(`{"compilerOptions": {
		"strict": true, "checkJs": true, "noEmit": true, "skipLibCheck": true, "module": "nodenext", "target": "esnext", "types": ["node"],
		"paths": {"pipelinedht": [%[1]q], "pipelinedht/node": [%[1]q], "pipelinedht/testing": [%[2]q]}
	}}`, harness.Path(t, "httpapi/client/javascript/dht.js"), harness.Path(t, "httpapi/client/javascript/testing.d.ts"))
	must(t, os.WriteFile(filepath.Join(project, "tsconfig.json"), []byte(config), 0o600))

	if out, err := exec.CommandContext(t.Context(), "tsc", "--project", project).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestJavaScriptRecipeForOpenTelemetryMakesOneSpanPerCall(t *testing.T) {
	t.Parallel()
	project, examples, global := javaScriptExamples(t)
	var recipe string
	for name, text := range examples {
		if strings.Contains(text, "@opentelemetry") {
			recipe = filepath.Join(project, name)
		}
	}
	n := harness.Start(t, "peer1", "--partitions", "4", "--access-log", "all")

	traceID := runScript(t, packagedClients(t), []string{"DHT_ADDR=" + n.Address(), "NODE_PATH=" + global}, "traced.mjs", recipe)

	n.AwaitLog(strings.TrimSpace(string(traceID)))
}
