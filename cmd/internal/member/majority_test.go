package member

import (
	"os/exec"
	"testing"
)

func TestANameInACommandLineIsReadAsItIs(t *testing.T) {
	for _, name := range []string{"peer1", "café", "it's", "$(echo x)", "a;b", "`id`", `"`, "#1", "~", "*", "-x", "-'x"} {
		out, err := exec.Command("sh", "-c", `read_name() { [ "$1" = -- ] && shift; printf %s "$1"; }; read_name `+Argument(name)).CombinedOutput()
		if err != nil || string(out) != name {
			t.Errorf("%s is read as %q, %v", name, out, err)
		}
	}
	if got := Argument("peer-1.example"); got != "peer-1.example" {
		t.Errorf("an ordinary name is written as %s", got)
	}
}
