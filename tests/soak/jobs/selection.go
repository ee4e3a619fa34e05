package main

import (
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	module       = "pipelinedht"
	soakPackage  = module + "/tests/soak"
	rapidPackage = "pgregory.net/rapid" // package soak sets its seed and its number of cases
)

// soakTags is the name in a graph that stands for the build tags themselves. It is not a valid identifier.
const soakTags = "<soak tags>"

// setupNames are the declarations that run before any test, and can therefore affect every test.
var setupNames = []string{"init", "TestMain", "_"}

var testName = regexp.MustCompile(`^(Test|Fuzz|Example)`)

// soakTests returns the sorted names of a package's tests that the soak's build tags can add or change. These are the tests
// that are in a file which needs the tags, or that refer to package soak through any chain of declarations.
//
// References are matched by name alone, without scopes or types. That can select too many tests, but not too few.
func soakTests(root, importPath string) ([]string, error) {
	plain, err := readPackage(root, importPath)
	if err != nil {
		return nil, err
	}
	tagged, err := readPackage(root, importPath, "soak", "failpoints")
	if err != nil {
		return nil, err
	}

	// Product code cannot refer to package soak, but the code of a helper package can.
	files := testFiles(tagged)
	if isHelper, err := usesSoak(root, importPath); err != nil {
		return nil, err
	} else if isHelper {
		files = append(files, tagged.GoFiles...)
	}

	g := make(graph)
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(tagged.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		imports, err := soakImports(root, file)
		if err != nil {
			return nil, err
		}
		needsTags := !slices.Contains(plain.GoFiles, name) && !slices.Contains(testFiles(plain), name)
		g.addFile(file, imports, needsTags)
	}

	affected := g.dependents(soakTags)
	affectsAll := slices.ContainsFunc(setupNames, func(name string) bool { return affected[name] })
	return slices.DeleteFunc(slices.Sorted(maps.Keys(g)), func(name string) bool {
		isTest := testName.MatchString(name) && name != "TestMain"
		return !isTest || (!affected[name] && !affectsAll)
	}), nil
}

// readPackage lists the files and imports that a package of the module has with the given build tags.
func readPackage(root, importPath string, tags ...string) (*build.Package, error) {
	context := build.Default
	context.BuildTags = tags
	p, err := context.ImportDir(filepath.Join(root, strings.TrimPrefix(importPath, module)), 0)
	if _, isEmpty := err.(*build.NoGoError); isEmpty {
		return p, nil
	}
	return p, err
}

func testFiles(p *build.Package) []string { return slices.Concat(p.TestGoFiles, p.XTestGoFiles) }

// soakImports returns the names under which a file imports packages that the soak tag affects.
func soakImports(root string, file *ast.File) (names []string, err error) {
	for _, spec := range file.Imports {
		importPath, _ := strconv.Unquote(spec.Path.Value) // the parser has checked the literal
		isAffected, err := usesSoak(root, importPath)
		switch {
		case err != nil:
			return nil, err
		case isAffected && spec.Name != nil:
			names = append(names, spec.Name.Name)
		case isAffected:
			names = append(names, path.Base(importPath))
		}
	}
	return names, nil
}

// usesSoakByDir caches the results of usesSoak.
var usesSoakByDir = make(map[string]bool)

// usesSoak reports whether a package is soak or rapid, or imports one of them directly or indirectly.
func usesSoak(root, importPath string) (bool, error) {
	if importPath == soakPackage || importPath == rapidPackage {
		return true, nil
	}
	dir := filepath.Join(root, importPath)
	if uses, isKnown := usesSoakByDir[dir]; isKnown || !strings.HasPrefix(importPath, module+"/") {
		return uses, nil
	}

	p, err := readPackage(root, importPath, "soak", "failpoints")
	if err != nil {
		return false, err
	}
	usesSoakByDir[dir] = false
	for _, imported := range p.Imports {
		uses, err := usesSoak(root, imported)
		if err != nil {
			return false, err
		}
		usesSoakByDir[dir] = usesSoakByDir[dir] || uses
	}
	return usesSoakByDir[dir], nil
}
