//go:build e2e

package runbook_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

const (
	catalogItems = 200
	photoBytes   = 8 << 10
	orderPause   = 30 * time.Millisecond
)

// shop is an application whose client retries all writes, so no request may fail.
type shop struct {
	t      *testing.T
	client *client.Client
	pause  func() // stops the background writes after the current order; idempotent

	// Tests may access these fields only while the shop is paused.
	acknowledged map[string]string
	orders       int
}

func catalogKey(i int) string { return fmt.Sprint("shop/catalog/", i) }

func orderKey(i int) string { return fmt.Sprint("shop/orders/", i) }

func openShop(d *deployment) *shop {
	s := &shop{t: d.t, acknowledged: make(map[string]string)}
	s.connect(d)
	for i := range catalogItems {
		must(s.t, s.put(catalogKey(i), "item"))
	}
	s.resume()
	return s
}

// connect creates a new client for d's nodes, as if the application had restarted.
func (s *shop) connect(d *deployment) {
	addresses := d.addresses()
	s.client = client.New(addresses[0], addresses[1:]...)
	s.client.Token = d.tokens.ByName["shop"]
	s.client.RetryAllWrites = true
	s.t.Cleanup(s.client.Close)
}

// resume writes orders in the background until pause is called. It always writes at least one.
func (s *shop) resume() {
	s.pause = inBackground(s.t, func(running context.Context) {
		err := s.order()
		for err == nil && running.Err() == nil {
			time.Sleep(orderPause)
			err = s.order()
		}
		if err != nil {
			s.t.Errorf("order %d: %v", s.orders, err)
		}
	})
}

// order writes a new order key and increments the order counter. Every second call also deletes an old order.
func (s *shop) order() error {
	s.orders++
	if err := s.put(orderKey(s.orders), "open"); err != nil {
		return err
	}

	if _, _, err := s.client.Add(s.t.Context(), "shop/count", 1, client.AddOptions{}); err != nil {
		return err
	}
	s.acknowledged["shop/count"] = strconv.Itoa(s.orders)

	if s.orders%2 == 0 {
		return s.delete(orderKey(s.orders / 2))
	}
	return nil
}

// addPhotos writes large random values and returns their keys. The shop must be paused.
func (s *shop) addPhotos(count int) (keys []string) {
	photo := make([]byte, photoBytes)
	for i := range count {
		rand.Read(photo)
		keys = append(keys, fmt.Sprint("shop/photos/", i))
		must(s.t, s.put(keys[i], string(photo)))
	}
	return keys
}

func (s *shop) put(key, value string) error {
	_, err := s.client.Put(s.t.Context(), key, []byte(value), client.PutOptions{})
	if err == nil {
		s.acknowledged[key] = value
	}
	return err
}

func (s *shop) delete(key string) error {
	_, err := s.client.Delete(s.t.Context(), key, client.Condition{})
	if err == nil {
		delete(s.acknowledged, key)
	}
	return err
}

// compare fails the test unless the output of dht export has exactly the acknowledged keys and values.
func (s *shop) compare(where, export string) {
	s.t.Helper()
	got := make(map[string]string)
	for line := range strings.Lines(export) {
		r, err := record.Parse([]byte(strings.TrimSpace(line)))
		must(s.t, err)
		got[r.Key] = string(r.Value)
	}

	var wrong []string
	for key, want := range s.acknowledged {
		if got[key] != want {
			wrong = append(wrong, fmt.Sprintf("%s is %q, want %q", key, got[key], want))
		}
		delete(got, key)
	}
	for key := range got {
		wrong = append(wrong, key+" should not exist")
	}

	if len(wrong) > 0 {
		slices.Sort(wrong)
		s.t.Errorf("%s has %d wrong keys: %.500s", where, len(wrong), strings.Join(wrong, "; "))
	}
}
