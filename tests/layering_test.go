package tests

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Imports point down only: first cmd, then the adapters (httpapi, partition/host, fsm, transport), then
// partition and its parts. These tests read the import graph.

const (
	module     = "pipelinedht"
	moduleRoot = ".." // seen from this directory
)

// layer is a package, and all below it that have no row of their own.
type layer struct {
	path    string
	may     []string // what of this module it may import, besides itself
	instead string   // what to write instead of any other import
}

// layers is the drawing in ARCHITECTURE.md as a table.
var layers = []layer{
	{"partition", nil,
		"partition is values and pure functions: put what needs the import where it is used"},
	{"partition/legacy", []string{"partition", "partition/wire"},
		"firstrelease makes values of bytes: open files where those of this release are opened"},
	{"partition/storage", []string{"partition", "partition/legacy", "partition/wire"},
		"storage knows bytes on disk only: let partition/host pass in what it needs"},
	{"partition/wire", nil,
		"wire encodes numbers and bytes: what they mean is for its callers"},
	{"partition/rpc", []string{"partition", "partition/wire"},
		"ask has questions and answers: who asks is in partition/router, who answers in partition/host"},
	{"partition/spread", []string{"partition"},
		"spread measures a set of replicas: what follows from that is for its callers"},
	{"partition/merge", []string{"partition"},
		"merge makes a page of keys: let its callers read them"},
	{"partition/router", []string{"partition", "partition/rpc", "partition/merge", "partition/wire"},
		"the router has no store: let partition/host answer what it asks"},
	{"partition/replica", []string{"partition", "partition/spread", "partition/wire"},
		"the protocol is pure: let it say in a Ready what is to be done, and partition/host do it"},
	{"partition/host", []string{"partition", "partition/rpc", "partition/merge", "partition/replica", "partition/router", "partition/storage", "partition/wire"},
		"declare the interface that host needs in host, and let cmd/internal/node pass in what implements it"},
	{"fsm", []string{"partition", "partition/legacy", "partition/spread", "partition/wire"},
		"declare the interface that fsm needs in fsm, and let cmd/internal/node pass in what implements it"},
	{"transport/reload", nil,
		"reload reads files: what they mean is for its callers"},
	{"transport", []string{"partition", "transport/reload", "partition/wire"},
		"transport carries bytes: let its Handler, wired in cmd/internal/node, give them a meaning"},
	{"httpapi", []string{"partition", "transport/reload", "httpapi/record", "httpapi/record/lines", "httpapi/ui"},
		"declare the interface that httpapi needs in httpapi, and let cmd/internal/node pass in what implements it"},
	{"httpapi/client", []string{"partition", "httpapi/record", "httpapi/record/lines"},
		"the client speaks HTTP to a node, as any other program: repeat the few names of the contract"},
	{"httpapi/record", nil,
		"record reads and writes lines of JSON: what they mean is for its callers"},
	{"cmd/dht/loadgen", nil,
		"the load generator must cost little and know nothing of what it drives: repeat the few names of the contract"},
	{"httpapi/ui", nil,
		"the dashboard is files; what it shows comes over HTTP"},
	{"cmd/internal/clock", []string{"partition", "partition/storage"},
		"the clock tells the time: what is done by it is in cmd/internal/node"},
	{"cmd/internal/shell", nil,
		"shell quotes and splits text: what the words mean is for its callers"},
	{"cmd/internal/limits", []string{"partition", "partition/storage", "httpapi"},
		"limits says what the process may take: let cmd/internal/node pass it on"},
	{"cmd/internal/importer", []string{"cmd/internal/clock", "partition", "partition/storage"},
		"the importer knows the node by two functions: see its Config"},
	{"cmd/internal/joinrpc", []string{"partition", "transport"},
		"visit has questions and answers: what a node asks and answers is in cmd/internal/node"},
	{"cmd/internal/member", []string{"cmd/internal/clock", "cmd/internal/shell", "cmd/internal/joinrpc", "partition", "partition/storage", "partition/host", "fsm", "transport", "httpapi"},
		"a member decides nothing for its node: let cmd/internal/node pass in what it needs"},
	{"cmd/internal/node", []string{"cmd/internal/clock", "cmd/internal/importer", "cmd/internal/limits", "cmd/internal/member", "cmd/internal/shell", "cmd/internal/joinrpc",
		"partition", "partition/legacy", "transport/reload", "partition/spread", "partition/storage", "partition/replica", "partition/host", "partition/wire", "fsm", "transport", "httpapi"},
		"node wires the parts: it needs no command and no client"},
	{"cmd/dht", []string{"cmd/internal/node", "cmd/internal/shell", "httpapi", "httpapi/client", "cmd/dht/loadgen", "httpapi/record", "httpapi/record/lines", judge, "partition"},
		"a subcommand parses flags and calls cmd/internal/node, httpapi/client or cmd/dht/loadgen: put the rest there"},
	{judge, nil,
		"the judge of histories knows nothing of who asks: let dht verify, or the test, turn its answers into the judge's"},
	{"tests/bench", []string{"tests/harness", "cmd/dht/loadgen", "httpapi/client"},
		"bench starts the built binary and sees what a user sees: the Go client, and the load generator of dht bench"},
	{"tests/pipenet", nil,
		"the network carries bytes between the Raft nodes of a test"},
	{"tests/clients", []string{"tests/harness", judge},
		"the clients know no cluster: let the test pass in what they need of it"},
	{"tests", []string{"tests/harness", "tests/clients", judge},
		"tests see what a user sees: ask the node over HTTP, or test the package beside its code"},
}

const judge = "cmd/dht/lincheck"

// forTests is what tests of every layer may import.
var forTests = []string{judge, "partition/storage/storagetest", "tests/harness", "tests/clients", "tests/pipenet"}

// library is an import from outside that has one home.
type library struct {
	path    string // exactly this package
	homes   []string
	instead string
}

var libraries = []library{
	{"github.com/cockroachdb/pebble/v2", []string{"partition/storage", "tests/bench"}, "use partition/storage"},
	{"github.com/hashicorp/raft", []string{"fsm", "transport", "tests/pipenet"}, "use fsm"},
	{"github.com/hashicorp/raft-boltdb/v2", []string{"fsm"}, "use fsm"},
	{"github.com/gorilla/mux", []string{"httpapi", "tests/bench"}, "add the route in httpapi"},
	{"github.com/spf13/cobra", []string{"cmd/dht"}, "parse flags in cmd/dht and pass a Config on"},
	{"net/http", []string{"httpapi", "httpapi/client", "transport", "cmd", "tests"}, "let httpapi speak HTTP"},
}

// impure is what the pure packages may not touch: the caller brings time, disk
// and network.
var (
	pure   = []string{"partition", "partition/legacy", "partition/replica"}
	impure = []string{"os", "net", "net/http", "sync", "sync/atomic", "log", "log/slog", "syscall", "os/signal", "math/rand"}
)

func TestImportsPointDown(t *testing.T) {
	t.Parallel()
	for name, imports := range readImports(t) {
		l, ok := layerOf(name)
		if !ok {
			t.Errorf("%s is in no layer: add it to layers with what it may import, or put its files where they belong", name)
			continue
		}
		tests := slices.DeleteFunc(slices.Clone(imports.tests), func(i string) bool {
			return slices.Contains(forTests, strings.TrimPrefix(i, module+"/"))
		})
		for _, imported := range slices.Concat(imports.program, tests) {
			if other, ours := strings.CutPrefix(imported, module+"/"); ours && other != name && !l.allows(other) {
				t.Errorf("%s imports %s: %s", name, other, l.instead)
			}
		}
	}
}

func TestLibrariesHaveOneHome(t *testing.T) {
	t.Parallel()
	for name, imports := range readImports(t) {
		for _, lib := range libraries {
			home := slices.ContainsFunc(lib.homes, func(h string) bool { return within(name, h) })
			if !home && slices.Contains(imports.program, lib.path) {
				t.Errorf("%s imports %s: %s", name, lib.path, lib.instead)
			}
		}
	}
}

func TestPurePackagesTouchNoClockDiskOrNetwork(t *testing.T) {
	t.Parallel()
	for name, imports := range readImports(t) {
		for _, bad := range impure {
			if slices.Contains(pure, name) && slices.Contains(imports.program, bad) {
				t.Errorf("%s imports %s: let the caller pass in what comes from there, and do the work outside", name, bad)
			}
		}
	}
}

// allows reports whether a package of the layer may import other. Below a layer
// without a row is the layer's own affair.
func (l layer) allows(other string) bool {
	if slices.Contains(l.may, other) {
		return true
	}
	home, ok := layerOf(other)
	return ok && home.path == l.path
}

// layerOf returns the layer that a package is in, which is its own or the one of the
// nearest package above it.
func layerOf(name string) (layer, bool) {
	for ; name != "." && name != ""; name = path.Dir(name) {
		if i := slices.IndexFunc(layers, func(l layer) bool { return l.path == name }); i >= 0 {
			return layers[i], true
		}
	}
	return layer{}, false
}

// within reports whether a package is another one or below it.
func within(name, top string) bool { return name == top || strings.HasPrefix(name, top+"/") }

// imports are what the files of one package import, whatever their build tags.
type imports struct {
	program []string
	tests   []string // of its test files, of the external test package too
}

// readImports returns the imports of every package of the module, by its path in the module. It reads the
// files itself: so no build tag hides one, and the go command runs this test again when one of them has
// changed.
func readImports(t *testing.T) map[string]*imports {
	t.Helper()
	packages := make(map[string]*imports)
	err := fs.WalkDir(os.DirFS(moduleRoot), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && (strings.HasPrefix(entry.Name(), ".") || entry.Name() == "testdata"):
			return fs.SkipDir
		case entry.IsDir() || !strings.HasSuffix(name, ".go"):
			return nil
		}
		p := packages[path.Dir(name)]
		if p == nil {
			p = new(imports)
			packages[path.Dir(name)] = p
		}
		list := &p.program
		if strings.HasSuffix(name, "_test.go") {
			list = &p.tests
		}
		return readFile(name, list)
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(packages) < 5 {
		t.Fatalf("packages in %s: got %d, want those of the module", moduleRoot, len(packages))
	}
	return packages
}

// readFile adds the imports of one file to list.
func readFile(name string, list *[]string) error {
	file, err := parser.ParseFile(token.NewFileSet(), path.Join(moduleRoot, name), nil, parser.ImportsOnly)
	if err != nil {
		return err
	}
	for _, spec := range file.Imports {
		imported, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			return err
		}
		if !slices.Contains(*list, imported) {
			*list = append(*list, imported)
		}
	}
	return nil
}
