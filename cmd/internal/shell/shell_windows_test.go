package shell

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// The test has cmd.exe start this program again, which then prints its arguments.
func TestQuoteIsLiteralInCmd(t *testing.T) {
	const variable = "DHTTEST_PRINT_ARGUMENTS"
	if os.Getenv(variable) != "" {
		fmt.Printf("%q\n", os.Args[3:])
		return
	}

	line := fmt.Sprintf(`"%s" -test.run=%s --`, os.Args[0], t.Name())
	for _, text := range quotableOnWindows {
		line += " " + Quote(text)
	}
	cmd := exec.Command("cmd.exe")
	cmd.SysProcAttr = &syscall.SysProcAttr{CmdLine: `cmd.exe /s /c "` + line + `"`}
	cmd.Env = append(os.Environ(), variable+"=1")

	got, err := cmd.CombinedOutput()
	if want := fmt.Sprintf("%q\n", quotableOnWindows); err != nil || !strings.HasPrefix(string(got), want) {
		t.Errorf("%s: got %s, %v, want %s", line, got, err, want)
	}
}
