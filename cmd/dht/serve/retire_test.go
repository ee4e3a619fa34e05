package serve

import (
	"io"
	"testing"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
)

func TestRetireOnLeaveOverridesDefaultOnlyIfGiven(t *testing.T) {
	for flag, want := range map[string]struct{ retire, serve bool }{
		"--name=peer1":            {},
		"--retire-on-leave":       {retire: true},
		"--retire-on-leave=false": {serve: true},
	} {
		f, cmd := new(serveFlags), new(cobra.Command)
		cli.AddFlagGroups(cmd, f.groups()...)
		if err := cmd.ParseFlags([]string{flag}); err != nil {
			t.Fatal(err)
		}

		cfg, err := f.config(io.Discard)
		if err != nil || cfg.RetireOnLeave != want.retire || cfg.ServeAfterLeave != want.serve {
			t.Errorf("%s: got RetireOnLeave %t, ServeAfterLeave %t and error %v, want %+v", flag, cfg.RetireOnLeave, cfg.ServeAfterLeave, err, want)
		}
	}
}
