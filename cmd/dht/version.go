package main

import (
	"cmp"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"
)

func versionCommand(p *program) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version of this program",
		Args:  operands(0, 0),
		RunE: p.runE(func(*cobra.Command, []string) error {
			_, err := fmt.Fprintln(p.stdout, "dht", version())
			return err
		}),
	}
}

// version returns the release, commit and platform of this binary, from Go's build information. Between releases
// it is a pseudo-version: v1.0.1-0.20270102150405-0123456789ab.
func version() string {
	release, commit := "development", "unknown"
	if info, ok := debug.ReadBuildInfo(); ok {
		release, commit = releaseAndCommit(info)
	}
	return fmt.Sprintf("%s (commit %.12s, %s, %s/%s)", release, commit, runtime.Version(), runtime.GOOS, runtime.GOARCH)
}

// releaseAndCommit extracts both from build information. A binary that was installed from a git address has its
// version in Replace, and its commit only as the last part of that: v0.0.0-20261224094922-a3f2710f1de5.
func releaseAndCommit(info *debug.BuildInfo) (release, commit string) {
	release, commit = "development", "unknown"
	if v := cmp.Or(info.Main.Replace, &info.Main).Version; v != "" && v != "(devel)" {
		release = v
	}
	const hashLength = 12 // a pre-release such as v1.1.0-rc1 has no commit there
	if hash := strings.LastIndexByte(release, '-') + 1; hash > 0 && len(release)-hash == hashLength {
		commit = release[hash:]
	}
	for _, setting := range info.Settings {
		if setting.Key == "vcs.revision" {
			commit = setting.Value
		}
	}
	return release, commit
}
