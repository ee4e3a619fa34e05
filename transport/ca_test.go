package transport_test

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/tests/pipenet"
	"pipelinedht/transport"
)

// These are the ways in which a client CA can also be a node CA.
func TestCASharedWithClientsIsRejectedAtStartup(t *testing.T) {
	company, other := newCA(t), newCA(t)
	nodes, clients := company.sign(t, newCA(t)), company.sign(t, newCA(t))
	all := func(a ...*testCA) []*testCA { return a }
	for what, c := range map[string]struct {
		issuer                        *testCA
		intermediates, nodes, clients []*testCA
		good                          bool
	}{
		"unrelated":                   {company, nil, all(company), all(other, other), true},
		"the same":                    {company, nil, all(company), all(company), false},
		"one of several":              {company, nil, all(other, company), all(newCA(t), company), false},
		"renewed with the same key":   {company, nil, all(company), all(company.sign(t, company)), false},
		"below the nodes' one":        {company, nil, all(company), all(clients), false},
		"two below":                   {company, all(nodes), all(company), all(nodes.sign(t, newCA(t)), nodes), false},
		"above the nodes' one":        {nodes, nil, all(nodes), all(company), true},
		"beside it, below a company":  {nodes, nil, all(nodes), all(clients), true},
		"beside it, both are trusted": {nodes, nil, all(nodes, clients), all(clients), false},
	} {
		_, err := transport.NewCredentials(newCertDir(t, c.issuer, c.intermediates, c.nodes, c.clients).config())
		if c.good && err != nil || !c.good && (err == nil || !strings.Contains(err.Error(), "any client could act as a node")) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// The CA files change while the nodes run.
func TestClientCertificateNeverAuthenticatesNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		company, clients := newCA(t), newCA(t)
		crossed := company.sign(t, clients) // cross-signed; only clients have this certificate
		network := pipenet.New()
		all := func(a ...*testCA) []*testCA { return a }
		var dirs []certDir
		var nodes []*node
		for id := range 2 {
			dirs = append(dirs, newCertDir(t, company, nil, all(company), all(clients)))
			nodes = append(nodes, startWithCredentials(t, network, newAddressBook(), partition.NodeID(id+1), dirs[id].config()))
		}

		credentials, err := transport.NewCredentials(dirs[0].config())
		if err != nil {
			t.Fatal(err)
		}
		client := startWithCredentials(t, network, newAddressBook(), 7, transport.CredentialsConfig{
			CertDir: newCertDir(t, clients, all(crossed), all(company), nil).dir,
		})

		check := func(what string, wantErr bool) {
			t.Helper()
			expectConnectivity(t, nodes[0], nodes[1])
			for _, pair := range [][2]*node{{client, nodes[0]}, {nodes[1], client}} {
				if _, _, err := pair[0].Visit(t.Context(), pair[1].id.Address, nil); err == nil {
					t.Errorf("%s: a client was accepted as a node", what)
				}
			}
			if err := credentials.Fault(); (err != nil) != wantErr {
				t.Errorf("%s: Fault returns %v", what, err)
			}
		}

		check("cross-signed by the node CA later", false)
		for _, c := range []struct {
			what, file string
			text       []byte
			wantErr    bool
		}{
			{"both are in ca.crt", "ca.crt", pemOf(company, clients), true},
			{"all is well again", "ca.crt", pemOf(company), false},
			{"the client CA is signed by the node CA", "clients.crt", pemOf(crossed), true},
			{"the node CA is also a client CA", "clients.crt", pemOf(clients, company.sign(t, company)), true},
			{"the client CAs are removed", "clients.crt", nil, false},
		} {
			for _, dir := range dirs {
				dir.write(c.file, c.text)
			}
			time.Sleep(2 * time.Second) // simulated; the files are reloaded
			check(c.what, c.wantErr)
			if isNodes := credentials.IsNodes(company.Leaf); !isNodes || credentials.IsNodes(clients.Leaf) {
				t.Errorf("%s: IsNodes confuses node and client CAs", c.what)
			}
		}
	})
}

// A CA is removed from ca.crt while tls.key is half written.
func TestCAIsRevokedDespiteInvalidKeyFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		good, leaked := newCA(t), newCA(t)
		network := pipenet.New()
		both := []*testCA{good, leaked}
		dir := newCertDir(t, good, nil, both, nil)
		n := startWithCredentials(t, network, newAddressBook(), 1, transport.CredentialsConfig{CertDir: dir.dir, Logger: slog.New(slog.DiscardHandler)})
		friend := startWithCredentials(t, network, newAddressBook(), 2, transport.CredentialsConfig{CertDir: newCertDir(t, good, nil, both, nil).dir})
		thief := startWithCredentials(t, network, newAddressBook(), 3, transport.CredentialsConfig{CertDir: newCertDir(t, leaked, nil, both, nil).dir})
		expectConnectivity(t, n, friend)
		expectConnectivity(t, n, thief)
		dir.write("ca.crt", pemOf(good))
		dir.write("tls.key", []byte("half a k"))
		time.Sleep(2 * time.Second) // simulated; the files are reloaded
		expectConnectivity(t, n, friend)
		if _, _, err := thief.Visit(t.Context(), n.id.Address, nil); err == nil {
			t.Error("the revoked CA is still accepted")
		}
	})
}
