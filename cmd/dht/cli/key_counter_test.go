package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/cmd/dht/term"
)

func TestProgressBarShowsTimeLeft(t *testing.T) {
	for _, c := range []struct {
		fraction float64
		elapsed  time.Duration
		columns  int
		want     string
	}{
		{0, time.Second, 79, "[>                   ]   0 %, 7 keys"},
		{0.42, 100 * time.Second, 79, "[========>           ]  42 %, 2m18s left, 7 keys"},
		{0.01, time.Minute, 79, "[>                   ]   1 %, 1h39m left, 7 keys"},
		{1.5, time.Minute, 79, "[====================] 100 %, 1s left, 7 keys"},
		{0.5, 20 * time.Minute, 40, " 50 %, 20m left, 7 keys"},
	} {
		if got := progressBar(c.fraction, c.elapsed, "7 keys", c.columns); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestProgressOnlyOnTerminal(t *testing.T) {
	name := filepath.Join(t.TempDir(), "input")
	if err := os.WriteFile(name, make([]byte, 100), 0o600); err != nil {
		t.Fatal(err)
	}

	synctest.Test(t, func(t *testing.T) {
		var terminal, pipe bytes.Buffer
		for _, p := range []*Program{{Stderr: &term.Writer{To: &terminal}}, {Stderr: &pipe}} {
			file, err := os.Open(name)
			if err != nil {
				t.Fatal(err)
			}

			count := p.NewKeyCounter()
			count.Fraction = FractionRead(file)
			for range 4 {
				file.Read(make([]byte, 10))
				time.Sleep(time.Second / 2)
				count.Add()
			}

			count.Progress.Clear()
			file.Close()
		}

		want := "|[====>               ]  20 %, 4s left, 2 keys|[========>           ]  40 %, 3s left, 4 keys|"
		if got := strings.NewReplacer("\r", "|", "\x1b[K", "").Replace(terminal.String()); got != want || pipe.Len() > 0 {
			t.Errorf("the terminal got %q, want %q; the pipe got %q", got, want, &pipe)
		}
	})
}
