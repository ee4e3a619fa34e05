package main

import (
	"cmp"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi"
)

func versionCommand(p *program) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version of this program",
		Args:  operands(0, 0),
		RunE: p.do(func(*cobra.Command, []string) error {
			_, err := fmt.Fprintln(p.stdout, "dht", version())
			return err
		}),
	}
}

// version says which release and commit this program was built from, and for what. Go notes both in each
// binary. Between two releases the version has the commit's time and number:
// v1.0.1-0.20270102150405-0123456789ab.
func version() string {
	release, commit := "development", "unknown"
	if info, ok := debug.ReadBuildInfo(); ok {
		release, commit = built(info)
	}
	return fmt.Sprintf("%s (commit %.12s, %s, %s/%s)", release, commit, runtime.Version(), runtime.GOOS, runtime.GOARCH)
}

// built returns the release and the commit of a binary. "go install" with a git address stores this address
// in Replace. The commit is then only in the version, as its last part: v0.0.0-20261224094922-a3f2710f1de5.
func built(info *debug.BuildInfo) (release, commit string) {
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

func tokenCommand(p *program) *cobra.Command {
	return &cobra.Command{
		Use:   "token NAME [PERMISSION...]",
		Short: "Create a token for a client",
		Long: `Create a token for a client. You get two lines:

  - on standard output, the line for the nodes' tokens file (dht serve --tokens FILE). It does not reveal
    the token. Nodes reload the file when it changes.
  - on standard error, the token itself. Give it to the client only.

The client passes it in DHT_TOKEN, or with curl -u :TOKEN.

Permissions:
  read:PREFIX, write:PREFIX  for keys that start with PREFIX, percent-encoded; read: and write: for all keys
  membership                 to join, leave and forget nodes
  metrics                    for /metrics and /dht/status
A token without any listed permission has all of them.`,
		Example: `dht token web read:users/ write:users/ >> tokens
DHT_TOKEN=... dht get users/7`,
		Args: operands(1, -1),
		RunE: p.do(func(_ *cobra.Command, args []string) error {
			token, line, err := httpapi.NewToken(args[0], args[1:])
			if err != nil {
				return fmt.Errorf("%w: %w", errUsage, err)
			}
			if isTerminal(p.stdout) {
				p.sayOnTerminal("add this line to the nodes' tokens file:")
			}
			fmt.Fprintln(p.stdout, line)
			p.sayOnTerminal("this is the token, which only the client may know:")
			fmt.Fprintln(p.stderr, token)
			return nil
		}),
	}
}

// pauseCommand does the same as sleep(1), because the container image has no other program than dht.
// deploy/kubernetes.yaml uses it. Before version 1.30 Kubernetes itself cannot wait before it stops a
// container.
func pauseCommand(p *program) *cobra.Command {
	return &cobra.Command{
		Use:    "pause TIME",
		Short:  "Sleep for a duration, such as 5s",
		Args:   operands(1, 1),
		Hidden: true,
		RunE: p.do(func(cmd *cobra.Command, args []string) error {
			d, err := time.ParseDuration(args[0])
			if err != nil {
				return fmt.Errorf("%w: %q: give a duration, such as 5s", errUsage, args[0])
			}
			ctx, stop := interruptible(cmd.Context())
			defer stop()
			select {
			case <-time.After(d):
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}),
	}
}
