// Longer prints the arguments for go test that select what make test has not run in full: tests whose names
// begin with TestLong, and tests that reach testing.Short through functions of their own package.
//
//	go test $(go run ./tests/longer ./tests ./partition/storage)
//
// Its arguments are directories of packages. It reads all their files, whatever the build tags.
package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	log.SetFlags(0)
	args, err := selection(os.Args[1:])
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(args)
}

// selection returns -run with the tests that have a longer form, and the directories that have such tests.
func selection(dirs []string) (string, error) {
	var tests, packages []string
	for _, dir := range dirs {
		found, err := longerTests(dir)
		if err != nil {
			return "", err
		}
		if len(found) > 0 {
			tests, packages = append(tests, found...), append(packages, dir)
		}
	}
	if len(tests) == 0 {
		return "", errors.New("no test in these directories has a longer form")
	}
	slices.Sort(tests)
	return fmt.Sprintf("-run ^(%s)$ %s", strings.Join(slices.Compact(tests), "|"), strings.Join(packages, " ")), nil
}

// longerTests returns the tests in a directory that do more without -short.
func longerTests(dir string) ([]string, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return nil, err
	}
	fset, packages := token.NewFileSet(), make(map[string][]*ast.File)
	for _, path := range paths {
		file, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		packages[file.Name.Name] = append(packages[file.Name.Name], file)
	}
	g := graph{users: make(map[symbol][]symbol)}
	for _, files := range packages {
		g.add(fset, files)
	}
	reached := g.reach(symbol{name: "testing.Short"})
	var tests []string
	for _, test := range g.tests {
		if reached[test] || strings.HasPrefix(test.name, "TestLong") {
			tests = append(tests, test.name)
		}
	}
	return tests, nil
}
