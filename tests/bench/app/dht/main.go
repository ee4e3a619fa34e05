// Command dht is the benchmark's application with our Go client. It must also build with the last release's.
package main

import (
	"context"
	"io"
	"os"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
	"pipelinedht/tests/bench/app"
)

func main() { app.Main(connect) }

type dhtClient struct{ client *client.Client }

func connect(cluster app.Cluster) (app.Client, error) {
	if err := os.Setenv("DHT_CA", cluster.CAFile); err != nil {
		return nil, err
	}
	c := client.New(cluster.Addresses[0], cluster.Addresses[1:]...)
	c.Token = cluster.Token
	return dhtClient{c}, nil
}

func (c dhtClient) Get(ctx context.Context, key string) ([]byte, error) {
	value, err := c.client.Get(ctx, key)
	return value.Bytes, err
}

func (c dhtClient) Put(ctx context.Context, key string, value []byte) error {
	_, err := c.client.Put(ctx, key, value, client.PutOptions{})
	return err
}

func (c dhtClient) List(ctx context.Context, prefix string) (values [][]byte, _ error) {
	for r, err := range c.client.List(ctx, client.Listing{Prefix: prefix, Values: true}) {
		if err != nil {
			return nil, err
		}
		values = append(values, r.Value)
	}
	return values, nil
}

func (c dhtClient) Watch(ctx context.Context, prefix string, ready func(), changed func(string)) error {
	for event, err := range c.client.Watch(ctx, client.Watching{Prefix: prefix, Since: "now"}) {
		switch {
		case err != nil:
			return err
		case event.Kind == record.EventSynced:
			ready()
		case event.Kind == record.EventPut:
			changed(event.Key)
		}
	}
	return io.EOF
}
