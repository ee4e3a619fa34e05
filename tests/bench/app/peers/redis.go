package main

import (
	"context"
	"fmt"
	"strconv"

	"github.com/redis/rueidis"

	"pipelinedht/tests/bench/app"
)

const (
	redisReplicas = 2
	redisIndex    = "index" // a sorted set of all keys, for scans
)

const transferScript = `
if tonumber(redis.call('GET', KEYS[1])) < tonumber(ARGV[1]) then
	return redis.error_reply(KEYS[1] .. ' would be overdrawn')
end
redis.call('DECRBY', KEYS[1], ARGV[1])
return redis.call('INCRBY', KEYS[2], ARGV[1])`

// redisClient talks to the primary. Concurrent reads are pipelined. A write takes a connection from a pool, because its
// WAIT blocks all later commands on that connection.
type redisClient struct {
	client      rueidis.Client
	transferSHA string
}

func connectRedis(cluster app.Cluster) (app.Client, error) {
	client, err := rueidis.NewClient(rueidis.ClientOption{
		InitAddress:       cluster.Addresses[:1],
		ForceSingleClient: true,
		DisableCache:      true,
		PipelineMultiplex: -1, // one connection makes the longest pipelines
	})
	if err != nil {
		return nil, err
	}

	sha, err := client.Do(context.Background(), client.B().ScriptLoad().Script(transferScript).Build()).ToString()
	return redisClient{client, sha}, err
}

// write sends commands and a WAIT in one round trip. With "appendfsync always", a replica fsyncs before it sends
// anything, including its acknowledgement. WAITAOF would guarantee that explicitly, but delays a single caller by a
// second.
func (c redisClient) write(ctx context.Context, commands ...rueidis.Completed) error {
	wait := c.client.B().Wait().Numreplicas(redisReplicas).Timeout(0).Build()
	results := c.client.DoMulti(ctx, append(commands, wait)...)
	for _, result := range results {
		if err := result.Error(); err != nil {
			return err
		}
	}

	replicas, err := results[len(commands)].AsInt64()
	if err == nil && replicas != redisReplicas {
		return fmt.Errorf("%d replicas have the write, want %d", replicas, redisReplicas)
	}
	return err
}

func (c redisClient) set(key string, value []byte) rueidis.Completed {
	return c.client.B().Set().Key(key).Value(rueidis.BinaryString(value)).Build()
}

func (c redisClient) Get(ctx context.Context, key string) ([]byte, error) {
	return c.client.Do(ctx, c.client.B().Get().Key(key).Build()).AsBytes()
}

func (c redisClient) Put(ctx context.Context, key string, value []byte) error {
	return c.write(ctx, c.set(key, value))
}

func (c redisClient) Insert(ctx context.Context, key string, value []byte) error {
	return c.write(ctx, c.set(key, value), c.client.B().Zadd().Key(redisIndex).ScoreMember().ScoreMember(0, key).Build())
}

func (c redisClient) GetMany(ctx context.Context, keys []string, _ bool) ([][]byte, error) {
	replies, err := c.client.Do(ctx, c.client.B().Mget().Key(keys...).Build()).ToArray()
	if err != nil {
		return nil, err
	}

	values := make([][]byte, len(replies))
	for i := range replies {
		if values[i], err = replies[i].AsBytes(); err != nil {
			return nil, err
		}
	}
	return values, nil
}

func (c redisClient) Scan(ctx context.Context, after, _ string, limit int) ([][]byte, error) {
	scan := c.client.B().Zrange().Key(redisIndex).Min("("+after).Max("+").Bylex().Limit(0, int64(limit)).Build()
	keys, err := c.client.Do(ctx, scan).AsStrSlice()
	if err != nil {
		return nil, err
	}
	return c.GetMany(ctx, keys, false)
}

func (c redisClient) Add(ctx context.Context, account string, amount int64) error {
	return c.write(ctx, c.client.B().Incrby().Key(account).Increment(amount).Build())
}

func (c redisClient) Transfer(ctx context.Context, from, to string, amount int64) error {
	return c.write(ctx, c.client.B().Evalsha().Sha1(c.transferSHA).Numkeys(2).Key(from, to).Arg(strconv.FormatInt(amount, 10)).Build())
}

func (c redisClient) Balances(ctx context.Context, accounts []string) ([]int64, error) {
	return app.DecimalBalances(ctx, c, accounts)
}
