package build

import (
	"runtime/debug"
	"testing"
)

func TestVersionFromBuildInfo(t *testing.T) {
	const hash = "a3f2710f1de5"
	commit := []debug.BuildSetting{{Key: "vcs.revision", Value: hash + "0123456789012345678901234567"}}
	inClone := func(version string) debug.BuildInfo {
		return debug.BuildInfo{Main: debug.Module{Version: version}, Settings: commit}
	}

	for _, c := range []struct {
		how, release, commit string
		info                 debug.BuildInfo
	}{
		{"without a tag", "v" + Release, hash, inClone("v0.0.0-20261224094922-" + hash)},
		{"with uncommitted changes", "v" + Release + "+dirty", hash, inClone("v0.0.0-20261224094922-" + hash + "+dirty")},
		{"at a tag", "v1.0.0", hash, inClone("v1.0.0")},
		{"at a lower tag", "v0.0.7", hash, inClone("v0.0.7")},
		{"after a lower tag", "v" + Release, hash, inClone("v0.8.1-0.20261224094922-" + hash)},
		{"after a higher tag", "v1.99.1-0.20261224094922-" + hash, hash, inClone("v1.99.1-0.20261224094922-" + hash)},
		{"from an archive", "v" + Release, "unknown", debug.BuildInfo{Main: debug.Module{Version: "(devel)"}}},
		{"a pre-release", "v1.1.0-rc1", "unknown", debug.BuildInfo{Main: debug.Module{Version: "v1.1.0-rc1"}}},
		{"from a git address", "v" + Release, hash, debug.BuildInfo{Main: debug.Module{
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

func TestVersionsCompareAsNumbers(t *testing.T) {
	ascending := []string{"0.9.0", "0.9.1", "0.10.0", "1.0.0"}
	for i, a := range ascending {
		for j, b := range ascending {
			if got, want := isHigher(a, b), i > j; got != want {
				t.Errorf("isHigher(%s, %s) = %v, want %v", a, b, got, want)
			}
		}
	}
}
