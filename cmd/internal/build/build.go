// Package build tells which release of this module a program contains, and from which commit it was built.
package build

import (
	"cmp"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// Release is the version number of this source. After you have raised it, "go test ./cmd/internal/build -update"
// copies it into the files that pip, npm and Helm read.
const Release = "0.33.0"

const modulePath = "pipelinedht"

// Info names a release.
type Info struct {
	// Version is "v" + Release, unless a git tag overrides it. Uncommitted changes add the suffix "+dirty".
	Version string
	Commit  string // 12 hex digits, or "unknown"
}

// withoutGit describes a build without version control information.
var withoutGit = Info{Version: "v" + Release, Commit: "unknown"}

// Current returns the release in this program.
var Current = sync.OnceValue(func() Info {
	if info, ok := debug.ReadBuildInfo(); ok {
		return parse(info)
	}
	return withoutGit
})

// parse finds this module's version in info. It checks the dependencies first, because in a program that embeds a node,
// the main module is that program.
func parse(info *debug.BuildInfo) Info {
	for _, dep := range info.Deps {
		if dep.Path == modulePath {
			return ofModule(dep)
		}
	}

	found := ofModule(&info.Main)
	for _, setting := range info.Settings {
		if setting.Key == "vcs.revision" {
			found.Commit = setting.Value[:min(len(setting.Value), hashLength)]
		}
	}
	return found
}

const hashLength = 12

// pseudoVersion matches Go's version for an untagged commit: v0.0.0-20261224094922-a3f2710f1de5, or
// v1.2.4-0.20261224094922-a3f2710f1de5 if an ancestor has the tag v1.2.3.
var pseudoVersion = regexp.MustCompile(`^v(\d+\.\d+\.\d+)-(?:.*\.)?\d{14}-([0-9a-f]{12})(\+dirty)?$`)

// ofModule reads a module's version, which is in Replace if the module was installed from a git address.
func ofModule(m *debug.Module) Info {
	version := cmp.Or(m.Replace, m).Version
	if version == "" || version == "(devel)" {
		return withoutGit
	}

	parts := pseudoVersion.FindStringSubmatch(version)
	if parts == nil { // a tag
		return Info{Version: version, Commit: withoutGit.Commit}
	}

	number, commit, dirty := parts[1], parts[2], parts[3]
	if isHigher(number, Release) {
		// Keep the pseudo-version, because Release would sort below the ancestor's tag, and look like a downgrade.
		return Info{Version: version, Commit: commit}
	}
	return Info{Version: "v" + Release + dirty, Commit: commit}
}

// isHigher reports whether a is a later version than b. Both have the form MAJOR.MINOR.PATCH.
func isHigher(a, b string) bool {
	byValue := func(x, y string) int {
		m, _ := strconv.Atoi(x)
		n, _ := strconv.Atoi(y)
		return cmp.Compare(m, n)
	}
	return slices.CompareFunc(strings.Split(a, "."), strings.Split(b, "."), byValue) > 0
}
