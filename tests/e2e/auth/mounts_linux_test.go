//go:build e2e

package auth_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// withMounts returns a command prefix that mounts each path over itself, as "docker run -v PATH:PATH" does.
func withMounts(paths ...string) []string {
	script := `for path in $0; do mount --bind "$path" "$path" || exit; done; exec "$@"`
	return []string{"unshare", "--mount", "sh", "-c", script, strings.Join(paths, " ")}
}

// A file that is mounted by itself keeps its content when the operator renames another over it, so nothing could be revoked.
func TestOnlyTokensAndSecretMustNotBeMountedByThemselves(t *testing.T) {
	t.Parallel()
	harness.NeedPermission(t, "make mounts of its own", "unshare", "--mount", "true")
	ca, tokens := harness.NewCA(t), harness.NewTokenFile(t)
	ca.Issue("node", time.Hour)
	ca.Write("secret", []byte(harness.Secret))
	spec := harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{"--partitions", "4",
		"--tokens", tokens.Path, "--secret-file", ca.File("secret"), "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key")}}

	for _, file := range []string{tokens.Path, ca.File("secret")} {
		spec.Prefix = withMounts(file)
		n := harness.NewNode(t, spec)
		n.Launch(harness.FreePort(t))
		n.AwaitLog(file + " is mounted by itself")
		must(t, n.WaitExit(20*time.Second))
	}

	spec.Prefix = withMounts(filepath.Dir(tokens.Path), ca.Dir, ca.File("node.crt"), ca.File("node.key"))
	must(t, harness.StartSpec(t, spec).Put("k", "v"))
}

// Docker Swarm and Podman mount each secret by itself, and never change it in a running container.
func TestStaticCredentialsMayBeMountedByThemselves(t *testing.T) {
	t.Parallel()
	harness.NeedPermission(t, "make mounts of its own", "unshare", "--mount", "true")
	tokens, secret := harness.NewTokenFile(t), filepath.Join(t.TempDir(), "secret")
	must(t, os.WriteFile(secret, []byte(harness.Secret), 0o600))
	spec := harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Prefix: withMounts(tokens.Path, secret),
		Args: []string{"--partitions", "4", "--tokens", tokens.Path, "--secret-file", secret}}

	refused := harness.NewNode(t, spec)
	refused.Launch(harness.FreePort(t))
	refused.AwaitLog("Docker Swarm or Podman, which changes only with a restart, give --static-credentials")
	must(t, refused.WaitExit(20*time.Second))

	spec.Env = []string{"DHT_STATIC_CREDENTIALS=true"}
	must(t, harness.StartSpec(t, spec).Put("k", "v"))
}

func TestTokensFileMayBeDescriptorOfDeletedFile(t *testing.T) {
	t.Parallel()
	tokens := harness.NewTokenFile(t)
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{"--tokens", "/dev/fd/7"},
		Prefix: []string{"sh", "-c", `exec 7<"$0"; rm "$0"; exec "$@"`, tokens.Path}})
	must(t, n.Put("k", "v"))
}
