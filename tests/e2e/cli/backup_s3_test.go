//go:build e2e

package cli_test

import (
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// startS3 serves the folders of dir as buckets, by TLS on loopback. It returns the variables for its clients.
func startS3(t *testing.T, dir string) (env string) {
	t.Helper()
	harness.Need(t, "rclone")
	ca, port := harness.NewCA(t), harness.FreePort(t)
	ca.Issue("s3", time.Hour)
	address := fmt.Sprint("127.0.0.1:", port)
	server := exec.CommandContext(t.Context(), "rclone", "serve", "s3", dir, "--addr", address, "--auth-key", "hidden-id,hidden-key",
		"--cert", ca.File("s3.crt"), "--key", ca.File("s3.key"))
	server.Env = []string{"HOME=" + t.TempDir()}
	harness.Must(t, server.Start())
	t.Cleanup(func() { server.Wait() })
	harness.Await(t, time.Minute, "rclone listens", func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return fmt.Sprintf("AWS_ENDPOINT_URL=https://localhost:%d AWS_CA_BUNDLE=%s AWS_ACCESS_KEY_ID=hidden-id AWS_SECRET_ACCESS_KEY=hidden-key",
		port, ca.File("ca.crt"))
}

func TestBackupToS3CanBeRestored(t *testing.T) {
	t.Parallel()
	const repository = "s3://bucket/production"
	dir := t.TempDir()
	harness.Must(t, os.Mkdir(filepath.Join(dir, "bucket"), 0o700))
	n := harness.Start(t, "peer1")
	env := startS3(t, dir) + " DHT_ADDR=" + n.Address()
	expect := func(settings, args string, exit int, words string) {
		t.Helper()
		r := harness.Shell(t, `env -i $1 $2 "$0" $3`, env, settings, args)
		if r.Exit != exit || !strings.Contains(r.Stdout+r.Stderr, words) || strings.Contains(r.Stdout+r.Stderr, "hidden") {
			t.Fatalf("%s dht %s: got %+v, want status %d, %q and no credential", settings, args, r, exit, words)
		}
	}
	pairs := harness.NumberedPairs("key", 20)
	noise := make([]byte, 6<<20)
	for i := range 3 { // together more than one part of an upload
		rand.Read(noise)
		pairs[fmt.Sprint("large", i)] = string(noise)
	}
	harness.Load(t, pairs, n)
	expect("", "backup "+repository, 0, "full")
	pairs["later"] = "v"
	harness.Must(t, n.Put("later", "v"))
	expect("", "backup --keep 7d "+repository, 0, "increment")

	harness.ClearKeys(t, n)
	harness.Must(t, n.Put("mistake", "v"))
	expect("", "restore --check "+repository, 0, "")
	expect("", "restore --exact --yes "+repository, 0, "1 deleted")
	harness.Verify(t, pairs, n)

	expect("AWS_SECRET_ACCESS_KEY=hidden-typo", "backup "+repository, 1, "check AWS_SECRET_ACCESS_KEY")
	expect("AWS_CA_BUNDLE=", "backup "+repository, 1, "set AWS_CA_BUNDLE")
	expect("", "backup s3://missing/production", 1, "create the bucket")
	for _, command := range []string{"backup", "restore", "restore --list"} {
		expect("", command+" s3://hidden-id:hidden-key@bucket/production", 1, "AWS_ACCESS_KEY_ID")
	}
}
