package tests

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// carriesRecord stands in the comment of each function that a new field of partition.Record has to pass.
const carriesRecord = "Carries all fields of partition.Record"

// readSymbols returns what the product's packages declare, such as host.Open and host.Host.Write, and which
// of them carry records.
func readSymbols(t *testing.T) (declared map[string]bool, carriers []string) {
	t.Helper()
	declared = make(map[string]bool)
	add := func(name string, doc *ast.CommentGroup) {
		declared[name] = true
		if strings.Contains(strings.Join(strings.Fields(doc.Text()), " "), carriesRecord) {
			carriers = append(carriers, name)
		}
	}
	err := fs.WalkDir(os.DirFS(moduleRoot), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (name == "tests" || name != "." && strings.HasPrefix(entry.Name(), ".")):
			return fs.SkipDir
		case entry.IsDir() || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), path.Join(moduleRoot, name), nil, parser.ParseComments)
		if err != nil {
			return err
		}
		for _, decl := range file.Decls {
			switch d := decl.(type) {
			case *ast.FuncDecl:
				add(file.Name.Name+"."+receiver(d)+d.Name.Name, d.Doc)
			case *ast.GenDecl:
				for _, spec := range d.Specs {
					switch s := spec.(type) {
					case *ast.TypeSpec:
						add(file.Name.Name+"."+s.Name.Name, d.Doc)
					case *ast.ValueSpec:
						for _, id := range s.Names {
							add(file.Name.Name+"."+id.Name, d.Doc)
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
	return declared, carriers
}

// receiver returns the type that a method belongs to, with a dot behind it; "" for a function.
func receiver(f *ast.FuncDecl) string {
	if f.Recv == nil {
		return ""
	}
	of := f.Recv.List[0].Type
	if star, ok := of.(*ast.StarExpr); ok {
		of = star.X
	}
	if generic, ok := of.(*ast.IndexExpr); ok {
		of = generic.X
	}
	return of.(*ast.Ident).Name + "."
}

// symbol matches the name of something in one of our packages, such as replica.Node or host.Host.Write.
var symbol = regexp.MustCompile(`\b(partition|ask|merge|router|replica|host|storage|fsm|raftfix|transport|httpapi|node|member|visit|importer|limits|clock|wire|client|record)(\.[A-Za-z]\w*)+`)

// TestArchitectureNamesWhatExists checks that each function and type in ARCHITECTURE.md is still there, and
// that its list of what carries records is complete.
func TestArchitectureNamesWhatExists(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(path.Join(moduleRoot, "ARCHITECTURE.md"))
	if err != nil {
		t.Fatal(err)
	}
	declared, carriers := readSymbols(t)
	named := symbol.FindAllString(string(text), -1)
	if len(named) < 30 {
		t.Fatalf("ARCHITECTURE.md names %d functions and types of this project: the path of a PUT alone has more", len(named))
	}
	for _, name := range named {
		if file := strings.HasSuffix(name, ".go"); !file && !declared[name] {
			t.Errorf("ARCHITECTURE.md names %s, which does not exist", name)
		}
	}

	_, list, found := strings.Cut(string(text), "## To add a field to a record")
	list, _, _ = strings.Cut(list, "\n## ")
	if !found || len(carriers) == 0 {
		t.Fatalf("no section on how to add a field to a record, or no function whose comment says %q", carriesRecord)
	}
	listed := symbol.FindAllString(list, -1)
	for _, name := range carriers {
		if !slices.Contains(listed, name) {
			t.Errorf("%s carries records: name it in ARCHITECTURE.md, under \"To add a field to a record\"", name)
		}
	}
	for _, name := range listed {
		if isType := strings.HasPrefix(name, "partition."); !isType && !slices.Contains(carriers, name) {
			t.Errorf("ARCHITECTURE.md says that %s carries records, its comment does not say so", name)
		}
	}
}

// everyKind is in the comment of each function that has a case for each kind of request between nodes.
const everyKind = "Knows every kind of request"

// TestEveryKindOfRequestIsKnown checks the functions that must know every kind of request. Each type of
// package ask with a method named letter is such a kind.
func TestEveryKindOfRequestIsKnown(t *testing.T) {
	t.Parallel()
	var kinds []string
	knows := make(map[string][]string) // of each of these functions, the names that it uses
	for _, dir := range []string{"partition/rpc", "partition/host"} {
		names, err := filepath.Glob(filepath.Join(moduleRoot, dir, "*.go"))
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
			if err != nil {
				t.Fatal(err)
			}
			for _, decl := range file.Decls {
				f, ok := decl.(*ast.FuncDecl)
				switch {
				case !ok:
				case f.Name.Name == "letter":
					kinds = append(kinds, strings.TrimSuffix(receiver(f), "."))
				case strings.Contains(f.Doc.Text(), everyKind):
					ast.Inspect(f, func(n ast.Node) bool {
						if id, ok := n.(*ast.Ident); ok {
							knows[f.Name.Name] = append(knows[f.Name.Name], id.Name)
						}
						return true
					})
				}
			}
		}
	}
	if len(kinds) < 7 || len(knows) != 2 {
		t.Fatalf("%d kinds of requests, and %d functions whose comment says %q", len(kinds), len(knows), everyKind)
	}
	for name, used := range knows {
		for _, kind := range kinds {
			if !slices.Contains(used, kind) {
				t.Errorf("%s does not know ask.%s: see \"To add a kind of request between nodes\" in ARCHITECTURE.md", name, kind)
			}
		}
	}
}

// goFile matches the name of a Go file in a document, with or without its directory.
var goFile = regexp.MustCompile("`([\\w/*]+\\.go)`")

// TestTheGuidesNameFilesThatExist keeps a newcomer from looking for a file that was merged or renamed.
func TestTheGuidesNameFilesThatExist(t *testing.T) {
	t.Parallel()
	root := os.DirFS(moduleRoot)
	for _, guide := range []string{"CONTRIBUTING.md", "ARCHITECTURE.md", "docs/testing.md"} {
		text, err := fs.ReadFile(root, guide)
		must(t, err)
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
