package kv_test

import (
	"runtime"
	"strconv"
	"testing"
	"testing/synctest"

	"pipelinedht/partition/kv"
)

type numberedClient int

func (c numberedClient) Client() kv.Client  { return kv.Client{Address: strconv.Itoa(int(c))} }
func (numberedClient) ForwardedFor() string { return "" }
func (numberedClient) TraceID() string      { return "" }
func (numberedClient) MayWait() bool        { return false }

func TestBusiestOfAMillionClientsIsFoundInFixedMemory(t *testing.T) {
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}

	synctest.Test(t, func(t *testing.T) {
		s, _ := newService(kv.Config{})
		before := heap()
		for i := range 1_000_000 {
			s.Observe(numberedClient(i), kv.Operation{})
			if i%10 == 0 {
				s.Observe(numberedClient(7), kv.Operation{})
			}
		}

		grown := heap() - before
		clients := s.Usage(nil).Clients
		if grown > 1<<20 || clients[0].Address != "7" {
			t.Errorf("the heap has grown by %d bytes, and the busiest clients are %+v", grown, clients)
		}
	})
}
