package structure_test

import (
	"cmp"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// fakeGo stands in for an installed Go of the release $INSTALLED, on which go env -w has saved $SAVED as GOTOOLCHAIN.
const fakeGo = `#!/bin/sh
toolchain=${GOTOOLCHAIN:-$SAVED}
case $toolchain in go1.*) version=$toolchain ;; *) version=$INSTALLED ;; esac
case $* in
"env GOVERSION") echo "$version" ;;
"env -changed GOTOOLCHAIN") [ -z "$toolchain" ] || echo "GOTOOLCHAIN='$toolchain'" ;;
build*) echo "compiled by $version." ;;
esac
`

// makeWithFakeGo returns a function that runs the Makefile without sources, with fakeGo and the given variables.
// The function returns all output.
func makeWithFakeGo(t *testing.T) func(environment []string, args ...string) string {
	makefile, err := os.ReadFile(filepath.Join(moduleRoot, "Makefile"))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, text := range map[string]string{"Makefile": string(makefile), "go.mod": "", "go.sum": "", "go": fakeGo, "other-go": fakeGo} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}

	return func(environment []string, args ...string) string {
		cmd := exec.Command("make", args...)
		cmd.Dir = dir
		cmd.Env = append(environment, "PATH="+dir+string(os.PathListSeparator)+os.Getenv("PATH"))
		output, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("make %q with %q: %v: %s", args, environment, err, output)
		}
		return string(output)
	}
}

func TestMakeSelectsSupportedGoUnlessUserHasChosen(t *testing.T) {
	run := makeWithFakeGo(t)
	for _, c := range []struct {
		installed, environment, argument, want string
		warns                                  bool
	}{
		{installed: "go1.27.0", want: "go1.27.0"},
		{installed: "go1.27.99", want: "go1.27.99"},
		{installed: "go1.28.0", want: "go1.27.5"},
		{installed: "go1.28rc1", want: "go1.27.5"},
		{installed: "devel go1.100-f3b1c2 Tue Jan 5", want: "go1.27.5"},
		{installed: "go1.28.0", environment: "GOTOOLCHAIN=auto", want: "go1.27.5"},

		{installed: "go1.28.0", environment: "GOTOOLCHAIN=go1.27.1", want: "go1.27.1"},
		{installed: "go1.28.0", environment: "SAVED=go1.27.1", want: "go1.27.1"},
		{installed: "go1.28.0", argument: "GOTOOLCHAIN=go1.27.1", want: "go1.27.1"},
		{installed: "go1.28.0", environment: "GOTOOLCHAIN=local", want: "go1.28.0", warns: true},
		{installed: "go1.28.0", environment: "SAVED=local", want: "go1.28.0", warns: true},
		{installed: "go1.28.0", argument: "GO=other-go", want: "go1.28.0", warns: true},
	} {
		got := run(append(strings.Fields(c.environment), "INSTALLED="+c.installed), cmp.Or(c.argument, "build"))
		if !strings.Contains(got, "compiled by "+c.want+".") || strings.Contains(got, "set GOTOOLCHAIN=") != c.warns {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestMakeDistEndsWithWarningIfGoLacksSecurityPatches(t *testing.T) {
	run := makeWithFakeGo(t)
	advice := regexp.MustCompile(`WARNING: .* GOTOOLCHAIN=(go1\.\d+)\.\d+ make dist.*\n$`)
	for installed, want := range map[string]string{
		"go1.27.4": "go1.27", "go1.27.0 X:nodwarf5": "go1.27", "go1.27rc2": "go1.27",
		"go1.27.100": "", "go1.27.5": "", "go1.28.0": "",
	} {
		var got string
		if match := advice.FindStringSubmatch(run([]string{"INSTALLED=" + installed}, "--dry-run", "dist")); match != nil {
			got = match[1]
		}
		if got != want {
			t.Errorf("%s: got the advice to use a patch of %q, want %q", installed, got, want)
		}
	}
}

func TestManualNamesGoThatMakeSelects(t *testing.T) {
	built := makeWithFakeGo(t)([]string{"INSTALLED=go1.100.0"}, "build")
	_, selected, _ := strings.Cut(strings.TrimSuffix(built, ".\n"), "compiled by ")
	for _, page := range []string{"operations/install.md", "guides/embedding.md"} {
		text, err := os.ReadFile(filepath.Join(moduleRoot, "docs", page))
		if want := "`GOTOOLCHAIN=" + selected + "`"; err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s does not mention %s (error: %v)", page, want, err)
		}
	}
}

func TestMakeTestRunsEachTestOfSimulationOnceOnAnyNumberOfCores(t *testing.T) {
	t.Parallel()
	var tests []string
	for name, text := range readSources(t) {
		if path.Dir(name) != "cmd/internal/simulation" {
			continue
		}
		for _, match := range regexp.MustCompile(`(?m)^func (Test\w+)`).FindAllStringSubmatch(text, -1) {
			tests = append(tests, match[1])
		}
	}
	slices.Sort(tests)

	for cores, wantJobs := range map[string]int{"1": 1, "2": 1, "4": 3, "64": 8} {
		cmd := exec.Command("make", "--silent", "--file=Makefile", "--file=-", "jobs", "CORES="+cores)
		cmd.Dir = moduleRoot
		cmd.Stdin = strings.NewReader("jobs: ; @$(SIMULATION_JOBS)\n")
		jobs, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}

		run := regexp.MustCompile(`Test\w+`).FindAllString(string(jobs), -1)
		slices.Sort(run)
		if got := strings.Count(string(jobs), "-run="); got != wantJobs || !slices.Equal(run, tests) {
			t.Errorf("%s cores: got %d jobs with %d tests, want %d with %d", cores, got, len(run), wantJobs, len(tests))
		}
	}
}

// make soak names its end-to-end tests in a -run pattern, and no other target compiles the files that need both tags.
func TestMakeSoakRunsEveryTestThatNeedsTagsE2EAndSoak(t *testing.T) {
	t.Parallel()
	makefile, err := os.ReadFile(filepath.Join(moduleRoot, "Makefile"))
	if err != nil {
		t.Fatal(err)
	}
	command := regexp.MustCompile(`\$\(LONG_TEST\) -tags=e2e,soak -run '(.*)' (.*)`).FindStringSubmatch(string(makefile))
	if command == nil {
		t.Fatal("found no command for the soak's end-to-end tests in the Makefile")
	}
	pattern, packages := regexp.MustCompile(command[1]), strings.Fields(command[2])

	needsBoth := regexp.MustCompile(`^//go:build (e2e && soak|soak && e2e)`)
	testName := regexp.MustCompile(`(?m)^func (Test\w+)`)
	for name, text := range readSources(t) {
		if !needsBoth.MatchString(text) {
			continue
		}
		for _, test := range testName.FindAllStringSubmatch(text, -1) {
			if !pattern.MatchString(test[1]) || !slices.Contains(packages, "./"+path.Dir(name)) {
				t.Errorf("no target runs %s of %s: add it to the soak in the Makefile", test[1], name)
			}
		}
	}
}
