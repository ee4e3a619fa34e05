// Package build tells which release of this module a program contains, from Go's build information.
package build

import (
	"cmp"
	"runtime/debug"
	"strings"
	"sync"
)

const modulePath = "pipelinedht"

// Info names a release.
type Info struct {
	// Version is a tag such as v1.0.0, or between releases a pseudo-version: v1.0.1-0.20270102150405-0123456789ab.
	// It is "development" if Go knows neither.
	Version string
	Commit  string // 12 hex digits, or "unknown"
}

var unknown = Info{Version: "development", Commit: "unknown"}

// Current returns the release in this program.
var Current = sync.OnceValue(func() Info {
	if info, ok := debug.ReadBuildInfo(); ok {
		return parse(info)
	}
	return unknown
})

// parse finds this module in info. In a program that embeds a node it is a dependency, and the main module's version
// and commit are that program's.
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

// ofModule reads a module's version. One that was installed from a git address has it in Replace, and its commit
// only as the last part of that: v0.0.0-20261224094922-a3f2710f1de5.
func ofModule(m *debug.Module) Info {
	found := unknown
	if v := cmp.Or(m.Replace, m).Version; v != "" && v != "(devel)" {
		found.Version = v
	}
	// A pre-release such as v1.1.0-rc1 has no commit there.
	if hash := strings.LastIndexByte(found.Version, '-') + 1; hash > 0 && len(found.Version)-hash == hashLength {
		found.Commit = found.Version[hash:]
	}
	return found
}
