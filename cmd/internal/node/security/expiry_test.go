package security

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/tests/harness"
)

const day = 24 * time.Hour

// certificate describes a test certificate that expires after the given days. Each subject has its own key, and all but
// "leaf" are CAs.
type certificate struct {
	subject, issuer string
	days            int
}

type certificates []certificate

func keyOf(name string) ed25519.PrivateKey {
	seed := sha256.Sum256([]byte(name))
	return ed25519.NewKeyFromSeed(seed[:])
}

// write issues the certificates into a file, and returns its path.
func (all certificates) write(t *testing.T, dir, name string) string {
	t.Helper()
	var text []byte
	for _, c := range all {
		template := &x509.Certificate{
			Subject: pkix.Name{CommonName: c.subject}, IsCA: c.subject != "leaf", BasicConstraintsValid: true,
			NotBefore: time.Now().Add(-100 * day), NotAfter: time.Now().Add(time.Duration(c.days) * day),
		}
		issuer := &x509.Certificate{Subject: pkix.Name{CommonName: c.issuer}}
		der, err := x509.CreateCertificate(rand.Reader, template, issuer, keyOf(c.subject).Public(), keyOf(c.issuer))
		harness.Must(t, err)
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}

	path := filepath.Join(dir, name)
	harness.Must(t, os.WriteFile(path, text, 0o600))
	return path
}

// writeLeaf writes tls.key and tls.crt, which contains a one-year leaf certificate followed by the appended CAs.
func writeLeaf(t *testing.T, dir, issuer string, appended certificates) (certFile, keyFile string) {
	t.Helper()
	der, err := x509.MarshalPKCS8PrivateKey(keyOf("leaf"))
	harness.Must(t, err)
	keyFile = filepath.Join(dir, "tls.key")
	harness.Must(t, os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), 0o600))

	return append(certificates{{"leaf", issuer, 365}}, appended...).write(t, dir, "tls.crt"), keyFile
}

func openGuard(t *testing.T, c *Config) *Guard {
	t.Helper()
	g, err := Open(c, slog.New(slog.DiscardHandler))
	harness.Must(t, err)
	return &g
}

func expectDaysLeft(t *testing.T, g *Guard, want map[string]int) {
	t.Helper()
	got := make(map[string]int)
	for label, expiry := range g.Expiries() {
		got[label] = int(time.Until(expiry).Round(day) / day)
	}
	if !maps.Equal(got, want) {
		t.Errorf("days left: got %v, want %v", got, want)
	}
}

func runSimulated(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

func TestNodeCAExpiresWithItsLongestLivedChain(t *testing.T) {
	root := certificate{"root", "root", 900}
	for name, c := range map[string]struct {
		issuer            string
		appended, trusted certificates
		want              int
	}{
		"a CA that outlives the leaf":  {"root", nil, certificates{root}, 900},
		"a CA that the leaf outlives":  {"root", nil, certificates{{"root", "root", 10}}, 10},
		"an intermediate":              {"team", certificates{{"team", "root", 10}}, certificates{root}, 10},
		"a root above an intermediate": {"team", certificates{{"team", "root", 500}}, certificates{{"root", "root", 10}}, 10},
		"former CAs":                   {"root", nil, certificates{{"old", "old", 5}, {"older", "older", -5}, root}, 900},
		"a new CA that is not in use":  {"old", nil, certificates{{"old", "old", 5}, root}, 5},
		"a renewed CA":                 {"root", nil, certificates{{"root", "root", 5}, root, {"root", "root", 6}}, 900},
		"an expired cross-signature":   {"root", certificates{{"root", "old", -5}}, certificates{{"old", "old", 5}, root}, 900},
		"a cross-signature in use":     {"root", certificates{{"root", "old", 10}}, certificates{{"old", "old", 500}}, 10},
	} {
		runSimulated(t, name, func(t *testing.T) {
			dir := t.TempDir()
			writeLeaf(t, dir, c.issuer, c.appended)
			c.trusted.write(t, dir, "ca.crt")
			expectDaysLeft(t, openGuard(t, &Config{NodeCerts: dir}), map[string]int{"nodes": 365, "node_ca": c.want})
		})
	}
}

func TestHTTPSCAExpiresWithItsLongestLivedChain(t *testing.T) {
	team := certificate{"team", "root", 500}
	for name, c := range map[string]struct {
		appended certificates
		want     int // days left; 0 if the metric should be absent
	}{
		"only the leaf":                  {nil, 0},
		"an intermediate":                {certificates{{"team", "root", 10}}, 10},
		"an expired intermediate":        {certificates{{"team", "root", -5}}, -5},
		"a renewed intermediate":         {certificates{{"team", "root", -5}, {"team", "root", 5}, team}, 500},
		"a root above it":                {certificates{team, {"root", "root", 10}}, 10},
		"a former CA":                    {certificates{{"old", "old", 5}, team}, 500},
		"an expired cross-signature":     {certificates{team, {"root", "old", -5}}, 500},
		"a root and its cross-signature": {certificates{team, {"root", "old", 5}, {"root", "root", 900}}, 500},
		"CAs that signed each other":     {certificates{team, {"root", "team", 400}}, 400},
	} {
		runSimulated(t, name, func(t *testing.T) {
			cert, key := writeLeaf(t, t.TempDir(), "team", c.appended)
			want := map[string]int{"clients": 365}
			if c.want != 0 {
				want["https_ca"] = c.want
			}
			expectDaysLeft(t, openGuard(t, &Config{TLSCert: cert, TLSKey: key}), want)
		})
	}
}

// The expiry alert must keep firing after a CA has expired, until the files are renewed.
func TestExpiredCAsAreReportedUntilTheyAreRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		cert, key := writeLeaf(t, dir, "nodes", nil)
		nodeCAs := certificates{{"nodes", "nodes", 10}}
		clientCAs := certificates{{"older", "older", -5}, {"clients", "clients", 12}, {"old", "old", 5}}
		nodeCAs.write(t, dir, "ca.crt")
		g := openGuard(t, &Config{NodeCerts: dir, TLSCert: cert, TLSKey: key, TLSCA: clientCAs.write(t, dir, "clients.crt")})
		expectDaysLeft(t, g, map[string]int{"nodes": 365, "clients": 365, "node_ca": 10, "client_ca": 12})

		time.Sleep(15 * day)
		expectDaysLeft(t, g, map[string]int{"nodes": 350, "clients": 350, "node_ca": -5, "client_ca": -3})

		nodeCAs.write(t, dir, "ca.crt")
		clientCAs.write(t, dir, "clients.crt")
		time.Sleep(time.Minute)
		expectDaysLeft(t, g, map[string]int{"nodes": 350, "clients": 350, "node_ca": 10, "client_ca": 12})
	})
}
