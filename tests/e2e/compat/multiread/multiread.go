// Package multiread checks that the Go client's listings, batches and transactions return exactly what was written.
package multiread

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

const prefix = "multiread/"

// Check writes values of up to largest bytes through one address, and reads them through another.
func Check(ctx context.Context, writeAddress, readAddress string, largest int) error {
	want := []record.Record{
		{Key: prefix + "\x00\n\xff", Value: []byte("\x00\r\n\xff\n")},
		{Key: prefix + "empty", Value: []byte{}},
		{Key: prefix + "json", Value: []byte(`{"status":200,"key":"é"}` + "\n"), Type: "application/json", TTL: 24 * time.Hour},
		{Key: prefix + "just over a frame", Value: bytes.Repeat([]byte(`"`), 64<<10)},
		{Key: prefix + "largest", Value: bytes.Repeat([]byte("\x00\r\n\xff"), largest/4)},
	}
	if err := write(ctx, writeAddress, want); err != nil {
		return err
	}

	c := client.New(readAddress)
	defer c.Close()
	fitTransaction := want[:len(want)-1]
	fitFrame := want[:len(want)-2]
	return errors.Join(checkListing(ctx, c, want), checkBatch(ctx, c, want), checkTransaction(ctx, c, fitTransaction),
		checkConcurrently(ctx, c, fitFrame))
}

// checkConcurrently makes overlapping calls, which the client multiplexes if it reaches the node without an HTTP proxy.
func checkConcurrently(ctx context.Context, c *client.Client, want []record.Record) error {
	errs := make([]error, 4)
	var callers sync.WaitGroup
	for i := range errs {
		callers.Go(func() {
			for n := 0; n < 25 && errs[i] == nil; n++ {
				errs[i] = errors.Join(checkBatch(ctx, c, want), checkTransaction(ctx, c, want))
			}
		})
	}
	callers.Wait()
	return errors.Join(errs...)
}

// write stores the records, and sets their versions.
func write(ctx context.Context, address string, records []record.Record) error {
	c := client.New(address)
	defer c.Close()

	i := 0
	for a, err := range c.Batch(ctx, slices.Values(operations("put", records))) {
		if err != nil {
			return err
		}
		if a.Version == 0 {
			return fmt.Errorf("put %q: %s", a.Key, a.Detail)
		}
		records[i].Version = a.Version
		i++
	}
	return nil
}

func operations(op string, records []record.Record) (all []record.Operation) {
	for _, r := range records {
		if op == "get" {
			r = record.Record{Key: r.Key}
		}
		all = append(all, record.Operation{Op: op, Record: r})
	}
	return all
}

func checkListing(ctx context.Context, c *client.Client, want []record.Record) error {
	var got []record.Record
	for r, err := range c.List(ctx, client.Listing{Prefix: prefix, Values: true}) {
		if err != nil {
			return err
		}
		r.Modified = time.Time{}
		got = append(got, r)
	}
	return compare("listing", got, want)
}

func checkBatch(ctx context.Context, c *client.Client, want []record.Record) error {
	want = append([]record.Record{{Key: prefix + "missing"}}, want...)
	var got []record.Record
	for a, err := range c.Batch(ctx, slices.Values(operations("get", want))) {
		if err != nil {
			return err
		}
		got = append(got, a.Record)
	}
	return compare("batch", got, want)
}

func checkTransaction(ctx context.Context, c *client.Client, want []record.Record) error {
	answers, err := c.Atomic(ctx, operations("get", want))
	if err != nil {
		return err
	}
	var got []record.Record
	for _, a := range answers {
		got = append(got, a.Record)
	}
	return compare("transaction", got, want)
}

func compare(call string, got, want []record.Record) error {
	if len(got) != len(want) {
		return fmt.Errorf("%s: got %d records, want %d", call, len(got), len(want))
	}
	for i, r := range got {
		r.TTL = r.TTL.Round(time.Hour)
		if !reflect.DeepEqual(r, want[i]) {
			return fmt.Errorf("%s: got %s, want %s", call, describe(r), describe(want[i]))
		}
	}
	return nil
}

func describe(r record.Record) string {
	return fmt.Sprintf("%q = %.20q (%d bytes, type %q, TTL %v, version %d)", r.Key, r.Value, len(r.Value), r.Type, r.TTL, r.Version)
}
