package build

import (
	"runtime/debug"
	"testing"
)

func TestVersionFromBuildInfo(t *testing.T) {
	const hash = "a3f2710f1de5"
	commit := []debug.BuildSetting{{Key: "vcs.revision", Value: hash + "0123456789012345678901234567"}}
	for _, c := range []struct {
		how, release, commit string
		info                 debug.BuildInfo
	}{
		{"in a clone", "v1.0.0", hash, debug.BuildInfo{Main: debug.Module{Version: "v1.0.0"}, Settings: commit}},
		{"from an archive", "development", "unknown", debug.BuildInfo{Main: debug.Module{Version: "(devel)"}}},
		{"a pre-release", "v1.1.0-rc1", "unknown", debug.BuildInfo{Main: debug.Module{Version: "v1.1.0-rc1"}}},
		{"from a git address", "v0.0.0-20261224094922-" + hash, hash, debug.BuildInfo{Main: debug.Module{
			Version: "v0.0.0-00010101000000-000000000000",
			Replace: &debug.Module{Path: "git.example.com/table.git", Version: "v0.0.0-20261224094922-" + hash},
		}}},
		{"embedded in another program", "v1.2.0", "unknown", debug.BuildInfo{
			Main: debug.Module{Path: "example.com/shop", Version: "v7.0.0"}, Settings: commit,
			Deps: []*debug.Module{{Path: modulePath, Version: "v1.2.0"}},
		}},
	} {
		if got, want := parse(&c.info), (Info{c.release, c.commit}); got != want {
			t.Errorf("%s: got %v, want %v", c.how, got, want)
		}
	}
}
