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
	`httpapi|httpconn|admission|txn|node|member|joinrpc|merger|limits|clock|wire|client|record)(\.[A-Za-z]\w*)+`)

// contributorDocs returns the text of each page that refers to the source code, keyed by its path in the module.
func contributorDocs(t *testing.T) map[string]string {
	t.Helper()
	root := os.DirFS(moduleRoot)
	internals, err := fs.Glob(root, "docs/internals/*.md")
	harness.Must(t, err)
	if len(internals) == 0 {
		t.Fatal("found no pages in docs/internals")
	}

	pages := make(map[string]string)
	for _, name := range append(internals, "ARCHITECTURE.md", "CONTRIBUTING.md", "docs/testing.md", "tests/chaos/README.md") {
		text, err := fs.ReadFile(root, name)
		harness.Must(t, err)
		pages[name] = string(text)
	}
	return pages
}

func TestIdentifiersInContributorDocsExist(t *testing.T) {
	t.Parallel()
	declared := readSymbols(t)
	checked := 0
	for page, text := range contributorDocs(t) {
		for _, name := range symbol.FindAllString(text, -1) {
			if ext := path.Ext(name); ext == ".go" || ext == ".md" {
				continue
			}
			checked++
			if !declared[name] {
				t.Errorf("%s names %s, which does not exist", page, name)
			}
		}
	}
	if checked < 30 {
		t.Errorf("found %d identifiers in the pages, want at least 30", checked)
	}
}

// goFile matches the name of a Go file in a document, with or without its directory.
var goFile = regexp.MustCompile("`([\\w/*]+\\.go)`")

// baseDirectory matches the sentence in which a page says where its short file names are.
var baseDirectory = regexp.MustCompile("without\\s+a\\s+directory\\s+are\\s+in\\s+\\[`([\\w/]+)`")

func TestFilesInContributorDocsExist(t *testing.T) {
	t.Parallel()
	root := os.DirFS(moduleRoot)
	for page, text := range contributorDocs(t) {
		prefixes := []string{"", "*/", "*/*/", "*/*/*/"}
		if base := baseDirectory.FindStringSubmatch(text); base != nil {
			prefixes = []string{"", base[1] + "/"}
		}

		named := goFile.FindAllStringSubmatch(text, -1)
		if len(named) == 0 && page != "docs/internals/guarantees.md" {
			t.Errorf("%s names no file", page)
		}
		for _, name := range named {
			if !slices.ContainsFunc(prefixes, func(prefix string) bool {
				found, _ := fs.Glob(root, prefix+name[1])
				return found != nil
			}) {
				t.Errorf("%s names %s, which does not exist", page, name[1])
			}
		}
	}
}
