package build

import (
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write the release number into the packages' files")

const moduleRoot = "../../.."

func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(moduleRoot, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// pip, npm and Helm also install straight from the repository, where no build step could fill the number in.
func TestPackagesHaveTheReleaseNumber(t *testing.T) {
	for name, field := range map[string]string{
		"httpapi/client/python/dht/__init__.py": `__version__ = "`,
		"package.json":                          `"version": "`,
		"deploy/helm/Chart.yaml":                "\nversion: ",
	} {
		text := readFile(t, name)
		got := regexp.MustCompile(field + `[^"\s]+`).FindString(text)
		want := field + Release
		switch {
		case got == "":
			t.Errorf("%s lacks %q", name, field)
		case *update:
			updated := strings.Replace(text, got, want, 1)
			if err := os.WriteFile(filepath.Join(moduleRoot, name), []byte(updated), 0o644); err != nil {
				t.Error(err)
			}
		case got != want:
			t.Errorf("%s has %q, want %q: run go test ./cmd/internal/build -update", name, got, want)
		}
	}
}

func TestChangelogBeginsWithTheRelease(t *testing.T) {
	got := regexp.MustCompile(`(?m)^## \S+`).FindString(readFile(t, "CHANGELOG.md"))
	if want := "## " + Release; got != want {
		t.Errorf("the first section of CHANGELOG.md is %q, want %q", got, want)
	}
}

// A package manager keeps what is installed unless the new number is higher.
func TestReleaseNumberIsAboveAllEarlierOnes(t *testing.T) {
	const list = "tests/testdata/releases.txt"
	for line := range strings.Lines(readFile(t, list)) {
		_, earlier, found := strings.Cut(strings.TrimSpace(line), " release ")
		if !found || !isHigher(Release, earlier) {
			t.Errorf("%s is not above the release in this line of %s: %s", Release, list, line)
		}
	}
}
