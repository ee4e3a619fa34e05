package main

import (
	"context"
	"fmt"
	"strconv"

	etcd "go.etcd.io/etcd/client/v3"

	"pipelinedht/tests/bench/app"
)

// etcdClient speaks gRPC to all members. Its reads are linearizable.
type etcdClient struct{ client *etcd.Client }

func connectEtcd(cluster app.Cluster) (app.Client, error) {
	client, err := etcd.New(etcd.Config{Endpoints: cluster.Addresses})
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

// Scan sets an end key, because etcd counts every key in the range regardless of the limit.
func (c etcdClient) Scan(ctx context.Context, after, before string, limit int) ([][]byte, error) {
	return c.getRange(ctx, after+"\x00", etcd.WithRange(before), etcd.WithLimit(int64(limit)))
}

func (c etcdClient) Latest(ctx context.Context, prefix string, limit int) ([][]byte, error) {
	return c.getRange(ctx, prefix, etcd.WithPrefix(), etcd.WithSort(etcd.SortByKey, etcd.SortDescend), etcd.WithLimit(int64(limit)))
}

func (c etcdClient) getRange(ctx context.Context, key string, options ...etcd.OpOption) (values [][]byte, _ error) {
	resp, err := c.client.Get(ctx, key, options...)
	if err != nil {
		return nil, err
	}
	for _, kv := range resp.Kvs {
		values = append(values, kv.Value)
	}
	return values, nil
}

func (c etcdClient) GetMany(ctx context.Context, keys []string, _ bool) (values [][]byte, _ error) {
	resp, err := c.client.Txn(ctx).Then(etcdGets(keys)...).Commit()
	if err != nil {
		return nil, err
	}
	for _, result := range resp.Responses {
		for _, kv := range result.GetResponseRange().Kvs {
			values = append(values, kv.Value)
		}
	}
	return values, nil
}

func etcdGets(keys []string) []etcd.Op {
	gets := make([]etcd.Op, len(keys))
	for i, key := range keys {
		gets[i] = etcd.OpGet(key)
	}
	return gets
}

func (c etcdClient) Add(ctx context.Context, account string, amount int64) error {
	return c.addAll(ctx, []string{account}, []int64{amount})
}

func (c etcdClient) Transfer(ctx context.Context, from, to string, amount int64) error {
	return c.addAll(ctx, []string{from, to}, []int64{-amount, amount})
}

// addAll is a compare-and-swap loop, since etcd cannot add. An attempt that fails returns the balances for the next one.
func (c etcdClient) addAll(ctx context.Context, accounts []string, amounts []int64) error {
	gets := etcdGets(accounts)
	unchanged := make([]etcd.Cmp, len(accounts))
	puts := make([]etcd.Op, len(accounts))

	resp, err := c.client.Txn(ctx).Then(gets...).Commit()
	for err == nil {
		for i, account := range accounts {
			balance, revision, err := etcdBalance(resp, i)
			if err != nil {
				return err
			}
			if balance+amounts[i] < 0 {
				return fmt.Errorf("%s would be overdrawn", account)
			}
			unchanged[i] = etcd.Compare(etcd.ModRevision(account), "=", revision)
			puts[i] = etcd.OpPut(account, strconv.FormatInt(balance+amounts[i], 10))
		}

		resp, err = c.client.Txn(ctx).If(unchanged...).Then(puts...).Else(gets...).Commit()
		if err == nil && resp.Succeeded {
			return nil
		}
	}
	return err
}

// Buy is a compare-and-swap loop like addAll.
func (c etcdClient) Buy(ctx context.Context, order string, customer int64, stock string, count int64) error {
	gets := etcdGets([]string{order, stock})
	isNew := etcd.Compare(etcd.ModRevision(order), "=", 0)
	book := etcd.OpPut(order, strconv.FormatInt(customer, 10))

	resp, err := c.client.Txn(ctx).Then(gets...).Commit()
	for err == nil {
		var left, revision int64
		left, revision, err = etcdBalance(resp, 1)
		switch {
		case err != nil:
			return err
		case resp.Responses[0].GetResponseRange().Count > 0:
			return fmt.Errorf("%s is booked already", order)
		case left < count:
			return fmt.Errorf("%s is sold out", stock)
		}

		unchanged := etcd.Compare(etcd.ModRevision(stock), "=", revision)
		take := etcd.OpPut(stock, strconv.FormatInt(left-count, 10))
		resp, err = c.client.Txn(ctx).If(isNew, unchanged).Then(book, take).Else(gets...).Commit()
		if err == nil && resp.Succeeded {
			return nil
		}
	}
	return err
}

func (c etcdClient) PutIfExists(ctx context.Context, key string, number int64, flag string) error {
	exists := etcd.Compare(etcd.ModRevision(flag), ">", 0)
	resp, err := c.client.Txn(ctx).If(exists).Then(etcd.OpPut(key, strconv.FormatInt(number, 10))).Commit()
	if err == nil && !resp.Succeeded {
		return fmt.Errorf("%s does not exist", flag)
	}
	return err
}

// etcdBalance returns the result of a transaction's ith get. Both numbers are 0 for a missing key.
func etcdBalance(resp *etcd.TxnResponse, i int) (balance, revision int64, err error) {
	found := resp.Responses[i].GetResponseRange().Kvs
	if len(found) == 0 {
		return 0, 0, nil
	}
	balance, err = strconv.ParseInt(string(found[0].Value), 10, 64)
	return balance, found[0].ModRevision, err
}

func (c etcdClient) Balances(ctx context.Context, accounts []string) ([]int64, error) {
	return app.DecimalBalances(ctx, c, accounts)
}
