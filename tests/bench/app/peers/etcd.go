package main

import (
	"context"
	"io"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	etcd "go.etcd.io/etcd/client/v3"

	"pipelinedht/tests/bench/app"
)

// etcdClient speaks gRPC to all members. Its reads are linearizable.
type etcdClient struct{ client *etcd.Client }

func connectEtcd(cluster app.Cluster) (_ app.Client, err error) {
	config := etcd.Config{Endpoints: cluster.Addresses}
	if cluster.CAFile != "" {
		config.TLS, err = transport.TLSInfo{TrustedCAFile: cluster.CAFile}.ClientConfig()
		if err != nil {
			return nil, err
		}
	}
	client, err := etcd.New(config)
	return etcdClient{client}, err
}

func (c etcdClient) Get(ctx context.Context, key string) ([]byte, error) {
	resp, err := c.client.Get(ctx, key)
	if err != nil || len(resp.Kvs) == 0 {
		return nil, err
	}
	return resp.Kvs[0].Value, nil
}

func (c etcdClient) Put(ctx context.Context, key string, value []byte) error {
	_, err := c.client.Put(ctx, key, string(value))
	return err
}

func (c etcdClient) List(ctx context.Context, prefix string) (values [][]byte, _ error) {
	resp, err := c.client.Get(ctx, prefix, etcd.WithPrefix())
	if err != nil {
		return nil, err
	}
	for _, kv := range resp.Kvs {
		values = append(values, kv.Value)
	}
	return values, nil
}

func (c etcdClient) Watch(ctx context.Context, prefix string, ready func(), changed func(string)) error {
	for resp := range c.client.Watch(ctx, prefix, etcd.WithPrefix(), etcd.WithCreatedNotify()) {
		if err := resp.Err(); err != nil {
			return err
		}
		if resp.Created {
			ready()
		}
		for _, event := range resp.Events {
			changed(string(event.Kv.Key))
		}
	}
	return io.EOF
}
