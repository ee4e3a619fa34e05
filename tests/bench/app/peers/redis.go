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

const buyScript = `
if redis.call('EXISTS', KEYS[1]) == 1 then
	return redis.error_reply(KEYS[1] .. ' is booked already')
end
if tonumber(redis.call('GET', KEYS[2])) < tonumber(ARGV[2]) then
	return redis.error_reply(KEYS[2] .. ' is sold out')
end
redis.call('SET', KEYS[1], ARGV[1])
return redis.call('DECRBY', KEYS[2], ARGV[2])`

const putIfExistsScript = `
if redis.call('EXISTS', KEYS[2]) == 0 then
	return redis.error_reply(KEYS[2] .. ' does not exist')
end
return redis.call('SET', KEYS[1], ARGV[1])`

// redisClient talks to the primary. Concurrent reads are pipelined. A write takes a connection from a pool, because its
// WAIT blocks all later commands on that connection.
type redisClient struct {
	client rueidis.Client
	shas   map[string]string // by the script's source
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

	shas := map[string]string{}
	for _, script := range []string{transferScript, buyScript, putIfExistsScript} {
		shas[script], err = client.Do(context.Background(), client.B().ScriptLoad().Script(script).Build()).ToString()
		if err != nil {
			return nil, err
		}
	}
	return redisClient{client, shas}, nil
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
	return c.eval(ctx, transferScript, []string{from, to}, amount)
}

func (c redisClient) Buy(ctx context.Context, order string, customer int64, stock string, count int64) error {
	return c.eval(ctx, buyScript, []string{order, stock}, customer, count)
}

func (c redisClient) PutIfExists(ctx context.Context, key string, number int64, flag string) error {
	return c.eval(ctx, putIfExistsScript, []string{key, flag}, number)
}

// eval runs a script that connectRedis has loaded, and waits for the replicas.
func (c redisClient) eval(ctx context.Context, script string, keys []string, numbers ...int64) error {
	args := make([]string, len(numbers))
	for i, number := range numbers {
		args[i] = strconv.FormatInt(number, 10)
	}
	return c.write(ctx, c.client.B().Evalsha().Sha1(c.shas[script]).Numkeys(int64(len(keys))).Key(keys...).Arg(args...).Build())
}

func (c redisClient) Balances(ctx context.Context, accounts []string) ([]int64, error) {
	return app.DecimalBalances(ctx, c, accounts)
}
