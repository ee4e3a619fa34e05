//go:build e2e

package sdk_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// The programs are type-checked, and then run. Each asserts its own results.
func TestTypedProgramsUseTheIdiomsOfTheirLanguage(t *testing.T) {
	t.Parallel()
	harness.Need(t, "tsc")
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	// make lint runs mypy on idioms.py.
	check := exec.CommandContext(ctx, "tsc", "--strict", "--noEmit", "--allowJs", "--skipLibCheck",
		"--module", "nodenext", "--target", "esnext", "testdata/idioms.mts")
	if out, err := check.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}

	env := []string{"DHT_ADDR=" + harness.Start(t, "peer1", "--partitions", "4").Address()}
	for _, script := range []string{"idioms.mts", "idioms.py"} {
		runScript(t, packagedClients(t), env, script)
	}
}

// countedBody counts the bytes that are read from a response.
type countedBody struct {
	io.ReadCloser
	bytes *atomic.Int64
}

func (b countedBody) Read(to []byte) (int, error) {
	n, err := b.ReadCloser.Read(to)
	b.bytes.Add(int64(n))
	return n, err
}

func TestSDKListingAndWatchWithoutValuesDownloadNoValue(t *testing.T) {
	t.Parallel()
	const keys, limit = 1000, 1_000_000
	value := strings.Repeat("v", soak.Size(20_000, 2_000_000))
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Durable: soak.Enabled, Args: []string{"--partitions", "4"}})
	for i := range keys {
		must(t, n.Put(fmt.Sprint("large/", i), value))
	}

	withEachScript(t, "without_values.py", "without_values.mjs", func(t *testing.T, clients, script string) {
		var downloaded atomic.Int64
		proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address()})
		proxy.ModifyResponse = func(resp *http.Response) error {
			resp.Body = countedBody{resp.Body, &downloaded}
			return nil
		}

		out := runScript(t, clients, []string{"DHT_ADDR=" + harness.NewServer(t, proxy).URL}, script)

		if got, want := string(out), fmt.Sprintf("%d listed, %[1]d watched\n", keys); got != want || downloaded.Load() >= limit {
			t.Errorf("got %q in %d bytes, want %q in less than %d", got, downloaded.Load(), want, limit)
		}
		t.Logf("%d bytes for values of %d bytes", downloaded.Load(), len(value))
	})
}
