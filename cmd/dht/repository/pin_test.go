package repository

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func (s *memoryStore) Mark(ctx context.Context, name string) error {
	return s.Put(ctx, name, strings.NewReader(""))
}

func (s *memoryStore) Unmark(ctx context.Context, name string) error { return s.Delete(ctx, name) }

func TestExpiredBackupIsKeptUntilItsRestoreEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		running, killed := w.grow("f"), w.grow("Fi")
		w.grow("F")
		unpin, err := Pin(t.Context(), w.store, running.Point)
		must(t, err)
		ctx, interrupt := context.WithCancel(t.Context())
		_, err = Pin(ctx, w.store, killed.Point)
		must(t, err)
		interrupt()
		synctest.Wait()
		w.expectExpires(time.Second, 0)

		time.Sleep(3*pinLifetime + time.Minute)
		w.expectExpires(time.Second, 2)
		w.expectRestores(running.Point, "")

		unpin()
		w.expectExpires(time.Second, 1)
		if pins, _ := w.store.List(t.Context(), pinPrefix); len(pins) > 0 {
			t.Errorf("pins are left: %v", pins)
		}
	})
}
