//go:build e2e

package docs_test

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// readerShell is the terminal of someone who follows a page of the manual: one bash, so that variables and
// background jobs last from one command to the next. It has a directory of its own, with dht in bin.
type readerShell struct {
	t        *testing.T
	dir      string
	ports    portMap
	input    io.Writer
	statuses *os.File // bash prints each command's exit status here
	commands int
}

// portMap holds the test's replacements for the manual's ports 9876 to 9878.
type portMap [3]int

var manualPort = regexp.MustCompile(`\b987[678]\b`)

// Replace substitutes the ports in text. It skips longer numbers, such as the suffix of a temporary directory.
func (m portMap) Replace(text string) string {
	return manualPort.ReplaceAllStringFunc(text, func(port string) string { return strconv.Itoa(m[port[3]-'6']) })
}

func TestPortReplacementIgnoresDigitsInsideLongerNumbers(t *testing.T) {
	t.Parallel()
	got := portMap{1, 2, 3}.Replace("reader-1299876/dht --port 9878 --join localhost:9876")
	if want := "reader-1299876/dht --port 3 --join localhost:1"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// commandTimeout is far longer than any example takes.
const commandTimeout = 2 * time.Minute

// newReaderShell starts a shell in which the manual's ports 9876 to 9878 stand for these.
func newReaderShell(t *testing.T, ports [3]int) *readerShell {
	t.Helper()
	harness.Need(t, "bash", "curl")
	s := &readerShell{t: t, dir: harness.Dir(t, "reader"), ports: ports}
	program, err := filepath.Abs(harness.Program())
	must(t, err)
	bin := filepath.Join(s.dir, "bin")
	must(t, os.Mkdir(bin, 0o755))
	must(t, os.Symlink(program, filepath.Join(bin, "dht")))
	s.write(".curlrc", "no-progress-meter\n") // as on a terminal

	bash := exec.Command("bash")
	bash.Dir = s.dir
	bash.Env = append(slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "DHT_") }),
		"PATH="+bin+":"+os.Getenv("PATH"), "CURL_HOME="+s.dir, "LC_ALL=C", fmt.Sprintf("DHT_ADDR=localhost:%d", ports[0]))
	bash.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	s.input, err = bash.StdinPipe()
	must(t, err)
	statuses, bashOutput, err := os.Pipe()
	must(t, err)
	defer bashOutput.Close()
	s.statuses, bash.Stdout = statuses, bashOutput
	must(t, bash.Start())
	t.Cleanup(func() {
		syscall.Kill(-bash.Process.Pid, syscall.SIGKILL)
		bash.Wait()
		statuses.Close()
	})
	s.run("trap 'kill -9 -- -$$' EXIT") // ends the jobs if the test's process dies
	return s
}

// enterClone moves the shell to a directory that stands for a clone after make: it has bin/dht, which is not in PATH.
// The test fails if it leaves other files there.
func (s *readerShell) enterClone() {
	s.t.Helper()
	s.run(`export PATH=${PATH#*:} TMPDIR=$PWD && mkdir clone && cd clone && ln -s ../bin bin`)
	s.t.Cleanup(func() {
		entries, err := os.ReadDir(filepath.Join(s.dir, "clone"))
		if err != nil || len(entries) != 1 {
			s.t.Errorf("the clone has %v, %v, want only bin", entries, err)
		}
	})
}

// write creates a file in the shell's directory.
func (s *readerShell) write(name, text string) {
	s.t.Helper()
	must(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(s.ports.Replace(text)), 0o644))
}

// jobNotice is what bash says when a background job was killed.
var jobNotice = regexp.MustCompile(`bash: line \d+: +\d+ (Killed|Terminated) .*\n`)

// run runs a command, which must succeed. The returned function reads what the command has printed so far.
func (s *readerShell) run(command string) (printed func() string) {
	s.t.Helper()
	s.commands++
	output := filepath.Join(s.dir, fmt.Sprintf("output-%d", s.commands))
	printed = func() string {
		text, err := os.ReadFile(output)
		must(s.t, err)
		return jobNotice.ReplaceAllString(string(text), "")
	}
	_, err := fmt.Fprintf(s.input, "{ %s\n} >%q 2>&1 </dev/null; echo $?\n", s.ports.Replace(command), output)
	must(s.t, err)
	must(s.t, s.statuses.SetReadDeadline(time.Now().Add(commandTimeout)))
	if status, err := bufio.NewReader(s.statuses).ReadString('\n'); status != "0\n" {
		s.t.Fatalf("$ %s\n%s\nexit status %q, %v", command, printed(), status, err)
	}
	return printed
}

// untilInterrupted marks a command that does not end by itself.
const untilInterrupted = "# until Ctrl-C"

// replay runs the commands of a console block, and compares what they print with the block.
func (s *readerShell) replay(block string) {
	s.t.Helper()
	for _, step := range strings.Split("\n"+strings.TrimSuffix(block, "\n"), "\n$ ")[1:] {
		lines := strings.Split(step, "\n")
		command, shown := lines[0], lines[1:]
		for ; len(shown) > 0 && strings.HasPrefix(shown[0], "> "); shown = shown[1:] {
			command += "\n" + shown[0][len("> "):]
		}
		check := func(printed string) error {
			if !showsOutput(strings.Join(shown, "\n"), printed) {
				return fmt.Errorf("$ %s\n%s\nbut the page shows:\n%s", command, printed, strings.Join(shown, "\n"))
			}
			return nil
		}
		if endless, ok := strings.CutSuffix(command, untilInterrupted); ok {
			printed := s.run(endless + "&")
			harness.Await(s.t, commandTimeout, "it has printed what the page shows", func() error { return check(printed()) })
			s.run("kill $!")
		} else if printed := s.run(command); !strings.HasSuffix(command, "&") { // a job prints at any time
			must(s.t, check(printed()))
		}
	}
}

var (
	// varyingOutput matches what differs between runs: versions, cluster IDs, times, and remaining TTLs.
	varyingOutput = regexp.MustCompile(`\b[0-9a-f]{16}\b|\d{4}-\d\d-\d\dT[\d:]{8}(\.\d{3})?Z|DHT-TTL: \d+`)
	spaceAtEnd    = regexp.MustCompile(`(?m)[ \r]+$`)
	omittedLines  = regexp.MustCompile(`(?m)^\\\.\\\.\\\.\n`)
)

// showsOutput reports whether a page's text stands for what a command printed. In the page, "..." stands
// for any lines, or within a line for any part of it.
func showsOutput(shown, printed string) bool {
	normalize := func(text string) string {
		return strings.TrimRight(varyingOutput.ReplaceAllString(spaceAtEnd.ReplaceAllString(text, ""), "VARIABLE"), "\n") + "\n"
	}
	pattern := omittedLines.ReplaceAllLiteralString(regexp.QuoteMeta(normalize(shown)), `(.*\n)*`)
	return regexp.MustCompile(`^` + strings.ReplaceAll(pattern, `\.\.\.`, `.*`) + `$`).MatchString(normalize(printed))
}

func TestManualOutputIsComparedStrictly(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		shown, printed string
		want           bool
	}{
		{"", "", true},
		{"", "an error\n", false},
		{"200", "412\n", false},
		{"a\nb", "a\r\nb\r\n", true},
		{"a", "a\nb\n", false},
		{"a\n...\nd", "a\nb\nc\nd", true},
		{"a\n...\nd", "a\nb\nc", false},
		{`{"a":1,...}`, `{"a":1,"b":2}`, true},
		{`ETag: "1797526574215038"`, `ETag: "1797526574219999"`, true},
		{`ETag: "1797526574215038"`, `ETag: ""`, false},
	} {
		if got := showsOutput(c.shown, c.printed); got != c.want {
			t.Errorf("the page shows %q, the command prints %q: got %v, want %v", c.shown, c.printed, got, c.want)
		}
	}
}
