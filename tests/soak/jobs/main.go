// Command jobs prints the arguments of go test for make soak, one job a line. Run it in the module's root, with the
// import paths of the packages as arguments.
//
// The jobs run the tests that the build tags soak and failpoints add or change. All other tests would only repeat what
// make test has done.
package main

import (
	"fmt"
	"os"
	"strings"
)

// maxTestsPerJob is the number of tests above which a package is split into several jobs. The whole-node simulation uses
// a single core, and as one job it would finish long after all the others.
const maxTestsPerJob = 64

// selection is the tests of one package that the soak runs.
type selection struct {
	importPath string
	tests      []string
}

func main() {
	var selections []selection
	for _, importPath := range os.Args[1:] {
		tests, err := soakTests(".", importPath)
		if err != nil {
			fmt.Fprintf(os.Stderr, "select the soak tests of %s: %v\n", importPath, err)
			os.Exit(1)
		}
		selections = append(selections, selection{importPath, tests})
	}

	fmt.Println(strings.Join(jobs(selections), "\n"))
}

// jobs returns one job for all the small selections, followed by the parts of each large one.
func jobs(selections []selection) []string {
	var lines, sharedTests, sharedPackages []string
	for _, s := range selections {
		switch {
		case len(s.tests) > maxTestsPerJob:
			for _, part := range split(s.tests) {
				lines = append(lines, job(part, s.importPath))
			}
		case len(s.tests) > 0:
			sharedTests = append(sharedTests, s.tests...)
			sharedPackages = append(sharedPackages, s.importPath)
		}
	}

	if len(sharedTests) == 0 {
		return lines
	}
	return append([]string{job(sharedTests, sharedPackages...)}, lines...)
}

// split deals the tests out in turn, because neighbours tend to be equally slow.
func split(tests []string) [][]string {
	parts := make([][]string, (len(tests)+maxTestsPerJob-1)/maxTestsPerJob)
	for i, test := range tests {
		parts[i%len(parts)] = append(parts[i%len(parts)], test)
	}
	return parts
}

func job(tests []string, packages ...string) string {
	return fmt.Sprintf("-run=^(%s)$ %s", strings.Join(tests, "|"), strings.Join(packages, " "))
}
