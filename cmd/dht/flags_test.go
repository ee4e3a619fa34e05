package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/cmd/dht/keys"
	"pipelinedht/tests/harness"
)

func TestDurationFlagsAcceptPlainSeconds(t *testing.T) {
	for text, want := range map[string]time.Duration{"5": 5 * time.Second, "0": 0, "0.5": time.Second / 2, "2m": 2 * time.Minute, "1d": 24 * time.Hour} {
		for command, flag := range map[string]string{"lock": "ttl", "get": "wait", "put": "timeout", "bench": "time", "verify": "time"} {
			cmd, _, _ := (&cli.Program{Commands: dht}).Root().Find([]string{command})
			if err := cmd.Flags().Set(flag, text); err != nil || cmd.Flags().Lookup(flag).Value.String() != want.String() {
				t.Errorf("dht %s --%s %s: got %v, %v, want %v", command, flag, text, cmd.Flags().Lookup(flag).Value, err, want)
			}
		}
	}
}

func TestUnixTimeIsRefusedAsTTL(t *testing.T) {
	n := dht.At(harness.DeadAddress(t))
	soon := fmt.Sprint(time.Now().Unix() + 3600)
	for _, line := range []string{"put k v --ttl TIME", "add k --ttl TIME", "expire k TIME", "lock k --ttl TIME -- true", "atomic"} {
		got := n.Run(t, `{"key":"k","value":"v","ttl":"`+soon+`"}`, strings.Fields(strings.Replace(line, "TIME", soon, 1))...)
		if got.Status == cli.ExitOK || !strings.Contains(got.Stderr, "Unix time") {
			t.Errorf("dht %s: got %+v, want an error about a Unix time", line, got)
		}
	}
}

func TestLeadingZeroIsNotOctal(t *testing.T) {
	for text, want := range map[string]string{"010": "10", "09": "9", "-010": "-10", "0": "0", "00": "0", "100": "100", "0x10": "16"} {
		flags := keys.Add(&cli.Program{Commands: dht}).Flags()
		if err := flags.Set("max", text); err != nil || flags.Lookup("max").Value.String() != want {
			t.Errorf("--max %s: got %v, %v, want %s", text, flags.Lookup("max").Value, err, want)
		}
	}
}

func TestPrefixFlagSelectsKeysInEveryCommand(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	for _, key := range []string{"a/1", "a/2", "b"} {
		n.Run(t, "", "put", key, "v").Expect(t, "put", cli.ExitOK, "")
	}

	file := filepath.Join(t.TempDir(), "backup")
	for _, c := range []struct{ line, want string }{
		{"keys", "a/1\na/2\n"},
		{"keys --limit 1", "a/1\n"},
		{"count", "2\n"},
		{"get", "a/1\tv\na/2\tv\n"},
		{"get --limit 1", "a/1\tv\n"},
		{"export", n.Run(t, "", "export", "a/").Stdout},
		{"backup " + file, `2 keys with the prefix "a/"`},
		{"del --yes", ""},
		{"count", "0\n"},
		{"restore " + file, "2 keys are now"},
	} {
		got := n.Run(t, "", append(clitest.SplitArgs(c.line), "--prefix", "%61/", "--encoded")...)
		isWhole := strings.HasSuffix(c.want, "\n")
		if got.Status != cli.ExitOK || !strings.HasPrefix(got.Stdout, c.want) || isWhole && got.Stdout != c.want {
			t.Errorf("dht %s --prefix a/: got %+v, want %q", c.line, got, c.want)
		}
	}

	n.RunUntil(t, "put\ta/2\tv\n", "watch", "--prefix", "a/")
	n.Run(t, "", "keys").Expect(t, "keys", cli.ExitOK, "a/1\na/2\nb\n")
	if got := n.Run(t, "", "keys", "--local", "--limit", "2"); strings.Count(got.Stdout, "\n") != 2 {
		t.Errorf("keys --local --limit 2: got %+v", got)
	}
}

func TestSecondValueOfSelectingFlagIsRefused(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "b/1", "v").Expect(t, "put", cli.ExitOK, "")
	t.Chdir(t.TempDir())
	for _, line := range []string{
		"del --yes --prefix a/ --prefix b/",
		"backup file --prefix a/ --prefix b/",
		"export --prefix a/ --prefix b/ --prefix b/",
		"import - --key hall --key seat",
		"import - --key seat --value hall --value guest",
		"put k --file missing --file -",
	} {
		got := n.Run(t, "hall,seat,guest\nA,1,Ada\n", strings.Fields(line)...)
		if got.Status != cli.ExitUsage || !strings.Contains(got.Stderr, "takes one value") {
			t.Errorf("dht %s: got %+v, want a usage error about the repeated flag", line, got)
		}
	}
	n.Run(t, "", "keys").Expect(t, "the keys afterwards", cli.ExitOK, "b/1\n")
}

func TestFlagThatDropsValueCausesOneWarning(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	for _, c := range []struct{ line, flag string }{
		{"keys --limit 1 --limit 2", "limit"},
		{"count -o text --output=json", "output"},
		{"import - --key seat --dry-run --dry-run=false", "dry-run"},
		{"serve --secret SECRET1 --secret SECRET2 --replicas 99", "secret"},

		{"import - --key seat --key seat --dry-run --dry-run", ""},
		{"count --timeout 60 --timeout 1m", ""},
		{"count --timeout 5s", ""}, // replaces DHT_TIMEOUT
		{"serve --join a:1 --join b:1 --allow-origin http://a --allow-origin http://b --replicas 99", ""},
		{"restore file --key a --key b", ""}, // is rejected
	} {
		got := dht.Run(t, "hall,seat,guest\nA,1,Ada\n", []string{"DHT_ADDR=" + n.Address, "DHT_TIMEOUT=9s"}, strings.Fields(c.line)...)

		warnings := strings.Count(got.Stderr, "only the last is used")
		namesFlag := strings.Contains(got.Stderr, "--"+c.flag+" takes one value")
		if warnings != min(len(c.flag), 1) || namesFlag != (c.flag != "") || strings.Contains(got.Stderr, "SECRET") {
			t.Errorf("dht %s: got %q, want a warning only for the flag %q, and no secret", c.line, got.Stderr, c.flag)
		}
	}
}

// The shell drops an empty, unquoted variable, so the next flag is in the place of the value.
func TestFlagDoesNotTakeNextFlagAsValue(t *testing.T) {
	n := dht.At(harness.DeadAddress(t))
	for line, want := range map[string]string{
		"serve --weight 0 --zone --tokens=HIDDEN":         "--zone needs a value, but --tokens follows",
		"serve --weight 0 -n --secret HIDDEN":             "-n needs a value, but --secret follows",
		"import - --key-prefix --dry-run":                 "--key-prefix needs a value, but --dry-run follows",
		"put --idempotency-key --if-absent k v":           "--idempotency-key needs a value, but --if-absent follows",
		"get k --timeout 1s --separator -r":               "--separator needs a value, but -r follows",
		"del --timeout 1s --yes --prefix --help":          "--prefix needs a value, but --help follows",
		"lock k --timeout 1s --value -- true":             "--value needs a value, but -- follows",
		"raft recover --timeout 1s --data-dir --yes=true": "--data-dir needs a value, but --yes follows",
	} {
		got := n.Run(t, "", strings.Fields(line)...)
		if got.Status != cli.ExitUsage || !strings.Contains(got.Stderr, want) || strings.Contains(got.Stderr, "HIDDEN") {
			t.Errorf("dht %s: got %+v, want a usage error with %q", line, got, want)
		}
	}
}

func TestValueOfFlagMayBeginWithDashes(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	for _, key := range []string{"--Zm9v", "--limit", "-oZm9v", "a"} {
		n.Run(t, "", "put", "--", key, "v").Expect(t, "put", cli.ExitOK, "")
	}

	for line, want := range map[string]string{
		"get a a --separator ---":              "v---v",
		"get a a --separator=--":               "v--v",
		"get a a --separator -":                "v-v",
		"keys --after --Zm9v --limit 1":        "--limit\n",
		"keys --after -oZm9v":                  "a\n",
		"keys --after=--limit":                 "-oZm9v\na\n",
		"lock k -- echo --ttl --value --ttl 1": "--ttl --value --ttl 1\n",
	} {
		n.Run(t, "", strings.Fields(line)...).Expect(t, "dht "+line, cli.ExitOK, want)
	}
}

func TestEveryFlagRefusesEmptyValue(t *testing.T) {
	var check func(cmd *cobra.Command)
	check = func(cmd *cobra.Command) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			fresh, _, _ := (&cli.Program{Commands: dht}).Root().Find(strings.Fields(cmd.CommandPath())[1:])
			accept := (&cli.Program{LookupEnv: clitest.FakeEnv(nil)}).RunE(func(*cobra.Command, []string) error { return nil })
			if fresh.Flags().Set(f.Name, "") == nil && accept(fresh, nil) == nil {
				t.Errorf("%s --%s '' is accepted", cmd.CommandPath(), f.Name)
			}
		})
		for _, sub := range cmd.Commands() {
			check(sub)
		}
	}
	check((&cli.Program{Commands: dht}).Root())
}
