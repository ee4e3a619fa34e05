package fsm

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestOpenRefusesLockedOrForeignDirectory(t *testing.T) {
	c := newCluster(t)
	c.start(1, func(cfg *Config) { withBootstrap(cfg); cfg.Dir = t.TempDir() })
	open := func(change func(*Config)) error {
		cfg := c.cfgs[1]
		change(&cfg)
		s, err := cfg.openStore()
		if err == nil {
			err = s.Close()
		}
		return err
	}

	if err := open(func(*Config) {}); !errors.Is(err, ErrLocked) {
		t.Errorf("while it is open: %v", err)
	}

	c.stop(1)
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		name   string
		change func(*Config)
		want   error
	}{
		{"its own", func(*Config) {}, nil},
		{"another node's", func(cfg *Config) { cfg.Self = 2 }, ErrForeign},
		{"another cluster's", func(cfg *Config) { cfg.Cluster = 8 }, ErrForeign},
		{"a file", func(cfg *Config) { cfg.Dir = file }, errors.ErrUnsupported},
	} {
		err := open(tt.change)
		if (err == nil) != (tt.want == nil) || tt.want != errors.ErrUnsupported && !errors.Is(err, tt.want) {
			t.Errorf("%s: %v, want %v", tt.name, err, tt.want)
		}
	}
}

func TestOpenRecreatesUnfinishedDirectory(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, dbName+".new"), bytes.Repeat([]byte("half"), 4096), 0o600); err != nil {
		t.Fatal(err)
	}
	c := newCluster(t)
	r := c.start(1, func(cfg *Config) { withBootstrap(cfg); cfg.Dir = dir })
	if err := r.Up(c.ctx(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
}
