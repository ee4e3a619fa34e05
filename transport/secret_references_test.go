package transport

import (
	"encoding/base32"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"pipelinedht/transport/reload"
)

const goodSecret = "0123456789abcdef0123456789abcdef"

// expectRefused checks that a node does not start with text, as a value or in a file, and that the error does not quote it.
func expectRefused(t *testing.T, text string, want error) {
	t.Helper()
	if err := os.WriteFile("file", []byte(text+"\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, cfg := range []CredentialsConfig{{Secret: text}, {SecretFile: "file"}} {
		if _, err := NewCredentials(cfg); !errors.Is(err, want) || strings.Contains(err.Error(), text) {
			t.Errorf("%q, with %+v: got %v, want %v", text, cfg, err, want)
		}
	}
}

func TestPathOrUnexpandedVariableIsRefusedAsSecret(t *testing.T) {
	t.Chdir(t.TempDir())
	const existing = "Production-Cluster"
	if err := os.WriteFile(existing, []byte(goodSecret), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, text := range []string{
		"$(cat /etc/dht/secret)", "$(</etc/dht/secret)", "$(DHT_CLUSTER_SECRET)", "$(openssl rand -hex 16)", "`cat /etc/dht/secret`",
		"${SECRET}", "$SECRET_V2", "$dht_cluster_secret", "${clusterSecretValue}", "${DHT_SECRET:?not set}", "$${DHT_CLUSTER_SECRET}",
		"production-${SECRET}", "$CREDENTIALS_DIRECTORY/dht", "$env:DHT_CLUSTER_SECRET", "%DHT_CLUSTER_SECRET%",
		"{{ x }}", "{{ .Values.secret | quote }}", "${{ secrets.DHT_SECRET }}", "<%= @cluster_secret %>",
		`"$(cat /etc/dht/secret)"`, "\uFEFF{{ dht_cluster_secret }}",

		"/etc/dht/secret", "/run/secrets/DHT_KEY", "/data/dht/cluster.key", "~/Cluster/Key-2027", "./Cluster/Key-2027", `C:\dht\cluster.txt`,
		"config/dht/secret", "secrets/production", "file:/etc/dht/key", "op://Production/dht/password", existing,
	} {
		expectRefused(t, text, errReference)
	}
}

func TestFileOfOtherFormatIsRefusedAsSecret(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, header := range []string{"-----BEGIN PRIVATE KEY-----", "$ANSIBLE_VAULT;1.1;AES256", "age-encryption.org/v1"} {
		expectRefused(t, header, errOtherFormat) // "docker run --env-file" passes only a value's first line
		expectRefused(t, header+"\n"+goodSecret, errOtherFormat)
	}
}

func TestCommentWithoutSpaceIsRefusedBesideSecret(t *testing.T) {
	for _, comment := range []string{"//managed-by-the-template", ";fedcba9876543210fedcba", "--rotated-2027-01-08", "$Id:secret,v1.4$"} {
		if isSecret, err := (secretLine{text: comment}).checkAmbiguous(false, nil); isSecret || !errors.Is(err, errAmbiguousSecret) {
			t.Errorf("%q: is a secret: %t, error: %v; want %v", comment, isSecret, err, errAmbiguousSecret)
		}
	}
}

// A deployment may copy a template without rendering it, or a file without decrypting it.
func TestGuessableTextDoesNotReplaceSecretOnReload(t *testing.T) {
	file := func(text string) []reload.File { return []reload.File{{Path: "file", Text: []byte(text)}} }
	inUse, err := parseSecrets(file(goodSecret), nil)
	if err != nil {
		t.Fatal(err)
	}

	for _, text := range []string{"{{ dht_cluster_secret }}\n", "$ANSIBLE_VAULT;1.1;AES256\n62313365396662343061393464336163\n"} {
		if keys, err := parseSecrets(file(text), &inUse); keys != inUse || err == nil {
			t.Errorf("%q: the secret stays: %t, error: %v; want it to stay, and an error", text, keys == inUse, err)
		}
	}
}

func TestBase64ThatLooksLikeCommentAndPathIsAcceptedAsOnlySecret(t *testing.T) {
	if _, err := NewCredentials(CredentialsConfig{Secret: "//7Qm2vX39pL4/R8w/T5nA=="}); err != nil {
		t.Error(err)
	}
}

// Deriving a key takes 0.1 s, so this test calls only the checks that come before it.
func TestGeneratedSecretsAreNotTakenForGuessableText(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	random := rand.New(source)
	encoded := func(encode func([]byte) string, n int) func() string {
		return func() string {
			data := make([]byte, n)
			_, _ = source.Read(data)
			return encode(data)
		}
	}
	joined := func(parts []string, n int, separator string) string {
		chosen := make([]string, n)
		for i := range chosen {
			chosen[i] = parts[random.IntN(len(parts))]
		}
		return strings.Join(chosen, separator)
	}

	const alphanumeric = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"
	printable := strings.Split(alphanumeric+"!\"#$%&'()*+,-./:;<=>?@[\\]^_`{|}~", "")
	words := strings.Fields("correct horse battery staple secret home root file Token user2")
	uuid := func(b []byte) string { return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:]) }
	for name, generate := range map[string]func() string{
		"openssl rand -hex 16":    encoded(hex.EncodeToString, 16),
		"openssl rand -base64 12": encoded(base64.StdEncoding.EncodeToString, 12),
		"openssl rand -base64 32": encoded(base64.StdEncoding.EncodeToString, 32),
		"base64 after a slash":    func() string { return "/" + encoded(base64.StdEncoding.EncodeToString, 18)() },
		"base64url":               encoded(base64.RawURLEncoding.EncodeToString, 16),
		"base32":                  encoded(base32.StdEncoding.EncodeToString, 20),
		"uuidgen":                 encoded(uuid, 16),
		"the chart":               func() string { return joined(strings.Split(alphanumeric, ""), 32, "") },
		"a password manager":      func() string { return joined(printable, 16, "") },
		"a passphrase":            func() string { return joined(words, 5, string(" -._,"[random.IntN(5)])) },
	} {
		source.Seed([32]byte{}) // or the map's order would change the secrets
		for range 2000 {
			if secret := generate(); isReference(secret) || isOtherComment(secret) || otherFormat.MatchString(secret) {
				t.Errorf("%s: %q is refused", name, secret)
			}
		}
	}

	for _, secret := range []string{
		"$k7Qm2vX9pL4zR8wT", ";k7$Qm2!vX9{L4&z}8w", "correct/horse/battery/staple", "it costs $5 (or `more`)",
		`.\/RuaAS_/PBl-lx`,
	} {
		if isReference(secret) {
			t.Errorf("%q is refused", secret)
		}
	}
}
