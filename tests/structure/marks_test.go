package structure_test

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

// A failpoint proves nothing unless the product code contains its bug and a test enables it.
func TestEveryFailpointIsUsedInProductCodeAndInTest(t *testing.T) {
	t.Parallel()
	sources := readSources(t)
	use := regexp.MustCompile(`failpoint\.(\w+)`)
	isPlanted := make(map[string]bool)
	isTested := make(map[string]bool)
	for name, text := range sources {
		for _, match := range use.FindAllStringSubmatch(text, -1) {
			if !strings.HasSuffix(name, "_test.go") {
				isPlanted[match[1]] = true
			} else if strings.HasPrefix(text, "//go:build failpoints") {
				isTested[match[1]] = true
			}
		}
	}

	rules := regexp.MustCompile(`\t(\w+) +Rule = `).FindAllStringSubmatch(sources["partition/failpoint/rules.go"], -1)
	if len(rules) == 0 {
		t.Fatal("found no rules")
	}
	for _, match := range rules {
		rule := match[1]
		if !isPlanted[rule] || !isTested[rule] {
			t.Errorf("failpoint.%s: planted %t, tested %t", rule, isPlanted[rule], isTested[rule])
		}
	}
}

// The Makefile reads the name of a race test from the line after the test:race directive.
func TestRaceDirectivesDirectlyPrecedeTests(t *testing.T) {
	t.Parallel()
	const mark = "\n//test:race\n"
	for name, text := range readSources(t) {
		if strings.Count(text, mark) != strings.Count(text, mark+"func Test") {
			t.Errorf("%s: move //test:race to the line above its test", name)
		}
	}
}

// Plain go test does not list skipped tests, so a skip in make test would go unnoticed. harness.Need is allowed,
// because it fails instead of skipping in CI.
func TestMakeTestSkipsNoTests(t *testing.T) {
	t.Parallel()
	skips := regexp.MustCompile(`\b[tf]\.Skip(f|Now)?\(|harness\.NeedPermission\(`)
	hasOtherTarget := regexp.MustCompile(`^//go:build (e2e|soak|failpoints|bench)\b`)
	for name, text := range readSources(t) {
		runsInMakeTest := strings.HasSuffix(name, "_test.go") && !hasOtherTarget.MatchString(text)
		isFake := name == "tests/harness/need_test.go" || strings.Contains(text, "t *rapid.T") // rapid's Skip discards an input
		if runsInMakeTest && skips.MatchString(text) && !isFake {
			t.Errorf("%s can skip a test in make test: let it run everywhere, or give the file the tag e2e", name)
		}
	}
}

// readSources returns the text of each Go file, by its path in the module.
func readSources(t *testing.T) map[string]string {
	t.Helper()
	root := os.DirFS(moduleRoot)
	sources := make(map[string]string)
	err := fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		if name == ".git" && entry.IsDir() {
			return fs.SkipDir
		}
		if err != nil || path.Ext(name) != ".go" {
			return err
		}
		text, err := fs.ReadFile(root, name)
		sources[name] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sources
}
