package main

import (
	"context"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"pipelinedht/tests/bench/app"
)

// natsClient uses a key-value bucket. Any replica serves its reads, so they may be stale.
type natsClient struct{ bucket jetstream.KeyValue }

func connectNATS(cluster app.Cluster) (app.Client, error) {
	var options []nats.Option
	if cluster.CAFile != "" {
		options = append(options, nats.RootCAs(cluster.CAFile)) // this option also makes TLS mandatory
	}
	conn, err := nats.Connect(strings.Join(cluster.Addresses, ","), options...)
	if err != nil {
		return nil, err
	}

	streams, err := jetstream.New(conn)
	if err != nil {
		return nil, err
	}
	bucket, err := streams.KeyValue(context.Background(), cluster.Bucket)
	return natsClient{bucket}, err
}

func (c natsClient) Get(ctx context.Context, key string) ([]byte, error) {
	entry, err := c.bucket.Get(ctx, key)
	if err != nil {
		return nil, err
	}
	return entry.Value(), nil
}

func (c natsClient) Put(ctx context.Context, key string, value []byte) error {
	_, err := c.bucket.Put(ctx, key, value)
	return err
}
