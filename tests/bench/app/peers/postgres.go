package main

import (
	"context"
	"crypto/rand"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"pipelinedht/tests/bench/app"
)

// postgresClient talks to the primary. Each call is one statement, which pgx prepares, and so takes one round trip.
type postgresClient struct{ pool *pgxpool.Pool }

func connectPostgres(cluster app.Cluster) (app.Client, error) {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, fmt.Sprintf("postgres://bench@%s/postgres?sslmode=disable&pool_max_conns=%d", cluster.Addresses[0], cluster.Pool))
	if err != nil {
		return nil, err
	}

	// Open all connections now. Each starts a server process, which must not happen during a measurement.
	for range cluster.Pool {
		conn, err := pool.Acquire(ctx)
		if err != nil {
			return nil, err
		}
		defer conn.Release()
	}
	return postgresClient{pool}, nil
}

func (c postgresClient) Get(ctx context.Context, key string) (value []byte, err error) {
	err = c.pool.QueryRow(ctx, `SELECT value FROM documents WHERE key = $1`, key).Scan(&value)
	return value, err
}

func (c postgresClient) Put(ctx context.Context, key string, value []byte) error {
	_, err := c.pool.Exec(ctx, `INSERT INTO documents VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET value = $2`, key, value)
	return err
}

func (c postgresClient) GetMany(ctx context.Context, keys []string, _ bool) ([][]byte, error) {
	return queryValues[[]byte](ctx, c, `SELECT key, value FROM documents WHERE key = ANY($1) ORDER BY key`, keys)
}

func (c postgresClient) Scan(ctx context.Context, after, _ string, limit int) ([][]byte, error) {
	return queryValues[[]byte](ctx, c, `SELECT key, value FROM documents WHERE key > $1 ORDER BY key LIMIT $2`, after, limit)
}

func (c postgresClient) Latest(ctx context.Context, prefix string, limit int) ([][]byte, error) {
	const latest = `SELECT key, value FROM documents WHERE key >= $1 AND key < $2 ORDER BY key DESC LIMIT $3`
	return queryValues[[]byte](ctx, c, latest, prefix, prefix+"~", limit) // only digits follow the prefix
}

func (c postgresClient) Add(ctx context.Context, account string, amount int64) error {
	const add = `INSERT INTO accounts VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET balance = accounts.balance + $2`
	_, err := c.pool.Exec(ctx, add, account, amount)
	return err
}

// Transfer cannot deadlock, because the index scan locks the rows in key order. A constraint rejects overdrafts. To do
// the same work as our store, Transfer also saves its result under a random idempotency key.
func (c postgresClient) Transfer(ctx context.Context, from, to string, amount int64) error {
	const transfer = `
		WITH changed AS (
			UPDATE accounts SET balance = CASE key WHEN $1 THEN balance - $3 ELSE balance + $3 END
			WHERE key IN ($1, $2) RETURNING balance
		)
		INSERT INTO receipts SELECT $4, array_agg(balance) FROM changed`
	_, err := c.pool.Exec(ctx, transfer, from, to, amount, rand.Text())
	return err
}

// Buy needs no receipt, because the primary key rejects a repeated order. A constraint rejects overselling.
func (c postgresClient) Buy(ctx context.Context, order string, customer int64, stock string, count int64) error {
	const buy = `
		WITH booked AS (INSERT INTO accounts VALUES ($1, $2))
		UPDATE accounts SET balance = balance - $4 WHERE key = $3`
	_, err := c.pool.Exec(ctx, buy, order, customer, stock, count)
	return err
}

// PutIfExists takes a shared lock, so that the flag cannot be deleted before the commit.
func (c postgresClient) PutIfExists(ctx context.Context, key string, number int64, flag string) error {
	tag, err := c.pool.Exec(ctx, `INSERT INTO accounts SELECT $1, $2 FROM accounts WHERE key = $3 FOR SHARE`, key, number, flag)
	if err == nil && tag.RowsAffected() == 0 {
		return fmt.Errorf("%s does not exist", flag)
	}
	return err
}

func (c postgresClient) Balances(ctx context.Context, accounts []string) ([]int64, error) {
	return queryValues[int64](ctx, c, `SELECT key, balance FROM accounts WHERE key = ANY($1) ORDER BY key`, accounts)
}

// queryValues runs a query for keys and values, and returns the values.
func queryValues[V any](ctx context.Context, c postgresClient, query string, args ...any) (values []V, _ error) {
	rows, err := c.pool.Query(ctx, query, args...)
	if err != nil {
		return nil, err
	}

	var key string
	var value V
	_, err = pgx.ForEachRow(rows, []any{&key, &value}, func() error {
		values = append(values, value)
		return nil
	})
	return values, err
}
