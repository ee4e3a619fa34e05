package structure_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// readSymbols returns the qualified names that non-test code declares, such as host.Open and host.Host.Write.
func readSymbols(t *testing.T) map[string]bool {
	t.Helper()
	declared := make(map[string]bool)
	err := fs.WalkDir(os.DirFS(moduleRoot), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (name == "tests" || (name != "." && strings.HasPrefix(entry.Name(), "."))):
			return fs.SkipDir
		case entry.IsDir() || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}

		file, err := parser.ParseFile(token.NewFileSet(), path.Join(moduleRoot, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}

		for _, decl := range file.Decls {
			switch d := decl.(type) {
			case *ast.FuncDecl:
				declared[file.Name.Name+"."+receiver(d)+d.Name.Name] = true
			case *ast.GenDecl:
				for _, spec := range d.Specs {
					switch s := spec.(type) {
					case *ast.TypeSpec:
						declared[file.Name.Name+"."+s.Name.Name] = true
					case *ast.ValueSpec:
						for _, id := range s.Names {
							declared[file.Name.Name+"."+id.Name] = true
						}
					}
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return declared
}

// receiver returns the type that a method belongs to, followed by a dot; "" for a function.
func receiver(f *ast.FuncDecl) string {
	if f.Recv == nil {
		return ""
	}
	typ := f.Recv.List[0].Type
	if star, ok := typ.(*ast.StarExpr); ok {
		typ = star.X
	}
	switch generic := typ.(type) {
	case *ast.IndexExpr:
		typ = generic.X
	case *ast.IndexListExpr:
		typ = generic.X
	}
	return typ.(*ast.Ident).Name + "."
}

// symbol matches a qualified identifier from this module, such as replica.Node or host.Host.Write.
var symbol = regexp.MustCompile(`\b(partition|rpc|kv|health|admin|legacy|merge|router|replica|host|storage|fsm|raftfix|transport|` +
	`httpapi|node|member|joinrpc|merger|limits|clock|wire|client|record)(\.[A-Za-z]\w*)+`)

func TestIdentifiersInContributorDocsExist(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(path.Join(moduleRoot, "ARCHITECTURE.md"))
	if err != nil {
		t.Fatal(err)
	}
	declared := readSymbols(t)
	named := symbol.FindAllString(string(text), -1)
	if len(named) < 30 {
		t.Fatalf("ARCHITECTURE.md names %d functions and types of this project: the path of a PUT alone has more", len(named))
	}
	for _, name := range named {
		if file := strings.HasSuffix(name, ".go"); !file && !declared[name] {
			t.Errorf("ARCHITECTURE.md names %s, which does not exist", name)
		}
	}
}

// goFile matches the name of a Go file in a document, with or without its directory.
var goFile = regexp.MustCompile("`([\\w/*]+\\.go)`")

func TestFilesInContributorDocsExist(t *testing.T) {
	t.Parallel()
	root := os.DirFS(moduleRoot)
	for _, guide := range []string{"CONTRIBUTING.md", "ARCHITECTURE.md", "docs/testing.md", "tests/chaos/README.md"} {
		text, err := fs.ReadFile(root, guide)
		harness.Must(t, err)
		named := goFile.FindAllSubmatch(text, -1)
		if len(named) == 0 {
			t.Errorf("%s names no file", guide)
		}
		for _, name := range named {
			if !slices.ContainsFunc([]string{"", "*/", "*/*/", "*/*/*/"}, func(above string) bool {
				found, _ := fs.Glob(root, above+string(name[1]))
				return found != nil
			}) {
				t.Errorf("%s names %s, which does not exist", guide, name[1])
			}
		}
	}
}
