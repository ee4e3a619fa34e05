package main

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// selectIn returns the soak tests of package p, in a module that has the given files.
func selectIn(t *testing.T, files map[string]string) []string {
	t.Helper()
	sources := fstest.MapFS{
		"direct/a.go":    {Data: []byte(`package direct; import "pipelinedht/tests/soak"; var N = soak.Size(1, 2)`)},
		"indirect/a.go":  {Data: []byte(`package indirect; import "pipelinedht/direct"; var N = direct.N`)},
		"unrelated/a.go": {Data: []byte(`package unrelated; var N = 1`)},
	}
	for name, text := range files {
		sources["p/"+name] = &fstest.MapFile{Data: []byte(text)}
	}
	root := t.TempDir()
	if err := os.CopyFS(root, sources); err != nil {
		t.Fatal(err)
	}

	tests, err := soakTests(root, module+"/p")
	if err != nil {
		t.Fatal(err)
	}
	return tests
}

const withSoak = `package p; import "pipelinedht/tests/soak"; `

func TestSelectsExactlyTheTestsThatSoakTagsAffect(t *testing.T) {
	const others = `package p; import "pipelinedht/unrelated"; func TestOther() { _ = unrelated.N }`
	for name, files := range map[string]map[string]string{
		"direct call": {"a_test.go": withSoak + `func TestX() { soak.Seed() }; func TestNeighbour() {}`},
		"helpers in other files": {
			"a_test.go": `package p; func TestX() { outer() }; func outer() { inner() }`,
			"b_test.go": withSoak + `func inner() { soak.Seed() }`,
		},
		"variable": {"a_test.go": withSoak + `var size, limit = 1, soak.Size(1, 2); func TestX() { _ = limit }`},
		"constant": {"a_test.go": withSoak + `const (first = soak.Enabled; second); func TestX() { _ = second }`},
		"method behind an interface": {"a_test.go": withSoak + `type T[E any] struct{}; func (*T[E]) String() { soak.Seed() }
			func newValue() any { return &T[int]{} }; func TestX() { fmt.Print(newValue()) }`},
		"external test package": {
			"export_test.go": withSoak + `var Size = soak.Size(1, 2)`,
			"a_test.go":      `package p_test; import "pipelinedht/p"; func TestX() { _ = p.Size }`,
		},
		"the package's own code": {
			"a.go":      withSoak + `func inner() { soak.Seed() }`,
			"b.go":      `package p; func outer() { inner() }`,
			"a_test.go": `package p; func TestX() { outer() }`,
		},
		"helper package": {"a_test.go": `package p; import "pipelinedht/indirect"; func TestX() { _ = indirect.N }`},
		"renamed import": {"a_test.go": `package p; import s "pipelinedht/tests/soak"; func TestX() { s.Seed() }`},
		"dot import":     {"a_test.go": `package p; import . "pipelinedht/tests/soak"; func TestX() { Seed() }`},
		"rapid":          {"a_test.go": `package p; import "pgregory.net/rapid"; func TestX() { rapid.Check() }`},
		"tag soak":       {"a_test.go": "//go:build soak\n\npackage p; func TestX() {}"},
		"tag failpoints": {"a_test.go": "//go:build failpoints\n\npackage p; func TestX() {}"},
		"tagged helper": {
			"on_test.go":  "//go:build soak\n\npackage p; const size = 2",
			"off_test.go": "//go:build !soak\n\npackage p; const size = 1",
			"a_test.go":   `package p; func TestX() { _ = size }`,
		},
	} {
		files["other_test.go"] = others
		if got := selectIn(t, files); !slices.Equal(got, []string{"TestX"}) {
			t.Errorf("%s: got %q, want only TestX", name, got)
		}
	}
}

func TestSelectsAllTestsWhenSetupUsesSoak(t *testing.T) {
	for _, setup := range []string{`func init() { n = soak.Size(1, 2) }`, `func TestMain() { soak.Seed() }`, `var _ = set(soak.Enabled)`} {
		got := selectIn(t, map[string]string{"a_test.go": withSoak + setup + `; func TestX() {}; func FuzzY() {}; func ExampleZ() {}`})
		if want := []string{"ExampleZ", "FuzzY", "TestX"}; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", setup, got, want)
		}
	}
}

func TestJobsRunEachSelectedTestOnce(t *testing.T) {
	var selections []selection
	for _, count := range []int{0, 1, maxTestsPerJob, maxTestsPerJob + 1, 3 * maxTestsPerJob} {
		s := selection{importPath: fmt.Sprint("p", count)}
		for i := range count {
			s.tests = append(s.tests, fmt.Sprint("Test", i))
		}
		selections = append(selections, s)
	}

	lines := jobs(selections)
	if len(lines) != 1+2+3 {
		t.Errorf("got %d jobs, want one for the small packages, and two and three for the large ones", len(lines))
	}

	runs := make(map[[2]string]int) // by package and test
	for _, line := range lines {
		args := strings.Fields(line)
		filter := regexp.MustCompile(strings.TrimPrefix(args[0], "-run="))
		for _, s := range selections {
			for _, test := range s.tests {
				if slices.Contains(args[1:], s.importPath) && filter.MatchString(test) {
					runs[[2]string{s.importPath, test}]++
				}
			}
		}
	}
	for _, s := range selections {
		for _, test := range s.tests {
			if got := runs[[2]string{s.importPath, test}]; got != 1 {
				t.Errorf("%s of %s runs %d times, want once", test, s.importPath, got)
			}
		}
	}
}
