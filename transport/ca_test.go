package transport_test

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/transport"
)

// TestNodesDoNotStartWhereEachClientCouldBeOne tries the ways in which an authority of clients can also be
// one of nodes.
func TestNodesDoNotStartWhereEachClientCouldBeOne(t *testing.T) {
	company, other := newAuthority(t), newAuthority(t)
	nodes, clients := company.sign(t, newAuthority(t)), company.sign(t, newAuthority(t))
	all := func(a ...*authority) []*authority { return a }
	for what, c := range map[string]struct {
		issuer               *authority
		over, nodes, clients []*authority
		good                 bool
	}{
		"apart":                       {company, nil, all(company), all(other, other), true},
		"the same":                    {company, nil, all(company), all(company), false},
		"one of several":              {company, nil, all(other, company), all(newAuthority(t), company), false},
		"renewed with the same key":   {company, nil, all(company), all(company.sign(t, company)), false},
		"below the nodes' one":        {company, nil, all(company), all(clients), false},
		"two below":                   {company, all(nodes), all(company), all(nodes.sign(t, newAuthority(t)), nodes), false},
		"above the nodes' one":        {nodes, nil, all(nodes), all(company), true},
		"beside it, below a company":  {nodes, nil, all(nodes), all(clients), true},
		"beside it, both are trusted": {nodes, nil, all(nodes, clients), all(clients), false},
	} {
		_, err := transport.NewCredentials(issue(t, c.issuer, c.over, c.nodes, c.clients).config())
		if c.good && err != nil || !c.good && (err == nil || !strings.Contains(err.Error(), "any client could act as a node")) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// TestTheCertificateOfAClientIsNeverThatOfANode changes the files while the nodes run.
func TestTheCertificateOfAClientIsNeverThatOfANode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		company, clients := newAuthority(t), newAuthority(t)
		crossed := company.sign(t, clients) // only clients have this one
		network := newPipeNet()
		all := func(a ...*authority) []*authority { return a }
		var dirs []certified
		var nodes []*node
		for id := range 2 {
			dirs = append(dirs, issue(t, company, nil, all(company), all(clients)))
			nodes = append(nodes, startWith(t, network, newBook(), partition.NodeID(id+1), dirs[id].config()))
		}
		credentials, err := transport.NewCredentials(dirs[0].config())
		if err != nil {
			t.Fatal(err)
		}
		client := startWith(t, network, newBook(), 7, transport.CredentialsConfig{
			CertDir: issue(t, clients, all(crossed), all(company), nil).dir,
		})
		check := func(what string, isFault bool) {
			t.Helper()
			expectVisits(t, nodes[0], nodes[1])
			for _, way := range [][2]*node{{client, nodes[0]}, {nodes[1], client}} {
				if _, _, err := way[0].Visit(t.Context(), way[1].id.Address, nil); err == nil {
					t.Errorf("%s: a client is a node", what)
				}
			}
			if err := credentials.Fault(); (err != nil) != isFault {
				t.Errorf("%s: the fault is %v", what, err)
			}
		}
		check("signed by the nodes' authority later", false)
		for _, c := range []struct {
			what, file string
			text       []byte
			fault      bool
		}{
			{"both are in ca.crt", "ca.crt", pemOf(company, clients), true},
			{"all is well again", "ca.crt", pemOf(company), false},
			{"the clients' authority is below the nodes' one", "clients.crt", pemOf(crossed), true},
			{"the nodes' authority is one of clients, too", "clients.crt", pemOf(clients, company.sign(t, company)), true},
			{"the clients' authorities are gone", "clients.crt", nil, false},
		} {
			for _, dir := range dirs {
				dir.write(c.file, c.text)
			}
			time.Sleep(2 * time.Second) // of the simulated clock: the files are read again
			check(c.what, c.fault)
			if isNodes := credentials.IsNodes(company.Leaf); !isNodes || credentials.IsNodes(clients.Leaf) {
				t.Errorf("%s: whose the authorities are is mixed up", c.what)
			}
		}
	})
}

// TestAnAuthorityThatIsTakenOutIsGone removes an authority while other files have mistakes.
func TestAnAuthorityThatIsTakenOutIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		good, leaked := newAuthority(t), newAuthority(t)
		network := newPipeNet()
		both := []*authority{good, leaked}
		dir := issue(t, good, nil, both, nil)
		n := startWith(t, network, newBook(), 1, transport.CredentialsConfig{CertDir: dir.dir, Logger: slog.New(slog.DiscardHandler)})
		friend := startWith(t, network, newBook(), 2, transport.CredentialsConfig{CertDir: issue(t, good, nil, both, nil).dir})
		thief := startWith(t, network, newBook(), 3, transport.CredentialsConfig{CertDir: issue(t, leaked, nil, both, nil).dir})
		expectVisits(t, n, friend)
		expectVisits(t, n, thief)
		dir.write("ca.crt", pemOf(good))
		dir.write("tls.key", []byte("half a k"))
		time.Sleep(2 * time.Second) // of the simulated clock
		expectVisits(t, n, friend)
		if _, _, err := thief.Visit(t.Context(), n.id.Address, nil); err == nil {
			t.Error("the authority still counts")
		}
	})
}
