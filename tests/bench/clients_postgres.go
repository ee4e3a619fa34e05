package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"pipelinedht/tests/bench/app"
	"pipelinedht/tests/harness"
)

// postgresPools lists the connection pool sizes to try. A small pool saves context switches, and a large pool lets more
// commits share an fsync.
var postgresPools = []int{16, 64}

// postgresPoolsFor returns the pool sizes for a load. A transfer holds its connection until the standbys respond, so
// with distant standbys each caller needs a connection.
func (b *bench) postgresPoolsFor(load app.Load) []int {
	if b.siteRoundTrip > 0 && load.Op.IsOnAccounts() {
		return []int{load.Callers}
	}
	return postgresPools
}

const postgresConfig = `
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
max_connections = 1000

# A commit returns when the primary and both standbys have synced it.
synchronous_commit = on
synchronous_standby_names = 'FIRST 2 (*)'
wal_sync_method = fdatasync
wal_keep_size = 1GB

# All data stays in memory, and no checkpoint falls into a run.
shared_buffers = 512MB
max_wal_size = 8GB
checkpoint_timeout = 1h

# Each statement is planned once, as an index scan, whether or not there are statistics yet.
plan_cache_mode = force_generic_plan
enable_seqscan = off
enable_bitmapscan = off
jit = off
`

// postgresSchema leaves room in each page, so that an update need not touch the index.
const postgresSchema = `
CREATE TABLE documents (key text PRIMARY KEY, value bytea NOT NULL) WITH (fillfactor = 70);
CREATE TABLE accounts (key text PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0)) WITH (fillfactor = 70);
CREATE TABLE receipts (key text PRIMARY KEY, balances bigint[] NOT NULL);
`

// nobody is the user and group ID for PostgreSQL when the benchmark runs as root. PostgreSQL refuses to run as root.
const nobody = 65534

// startPostgres starts a primary, which it returns first, and two synchronous standbys.
func (b *bench) startPostgres() []server {
	b.Helper()
	dir := b.postgresDir()
	b.runPostgresTool("initdb", "--pgdata", dir, "--username", "bench", "--auth", "trust", "--locale", "C", "--encoding", "UTF8")
	b.must(os.WriteFile(filepath.Join(dir, "postgresql.auto.conf"), []byte(postgresConfig), 0o600))
	members := []server{b.startPostgresIn(dir)}

	primary := "--dbname=postgres://bench@" + members[0].address + "/postgres?sslmode=disable"
	for range 2 {
		dir := b.postgresDir()
		b.runPostgresTool("pg_basebackup", primary, "--pgdata", dir, "--write-recovery-conf", "--checkpoint", "fast")
		members = append(members, b.startPostgresIn(dir))
	}

	query := func(sql string) string {
		return b.runPostgresTool("psql", primary, "--no-psqlrc", "--tuples-only", "--command", sql)
	}
	harness.Await(b, time.Minute, "PostgreSQL has two synchronous standbys", func() error {
		if count := query("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync'"); count != "2" {
			return fmt.Errorf("it has %s", count)
		}
		return nil
	})
	query(postgresSchema)
	return members
}

func (b *bench) postgresDir() string {
	b.Helper()
	dir := b.dataDir("postgres")
	if os.Geteuid() == 0 {
		b.must(os.Chown(dir, nobody, nobody))
	}
	return dir
}

func (b *bench) startPostgresIn(dir string) server {
	b.Helper()
	port := fmt.Sprint(harness.FreePort(b))
	p := b.startProcess(b.postgresCommand("postgres", "-D", dir, "-p", port)...)
	b.Cleanup(func() {
		// Unlike SIGKILL, this ends the children first, and frees the shared memory.
		_ = syscall.Kill(p.PID(), syscall.SIGQUIT) // an error means that it has exited already
		p.Wait()
	})

	probe := b.postgresCommand("pg_isready", "--host", "127.0.0.1", "--port", port, "--username", "bench", "--dbname", "postgres")
	harness.Await(b, time.Minute, "PostgreSQL is ready", func() error { return exec.Command(probe[0], probe[1:]...).Run() })
	return server{address: b.remote("127.0.0.1:" + port), local: "127.0.0.1:" + port, pid: p.PID(), forks: true}
}

func (b *bench) runPostgresTool(name string, args ...string) string {
	b.Helper()
	line := b.postgresCommand(name, args...)
	cmd := exec.CommandContext(b.ctx, line[0], line[1:]...)
	cmd.Dir = "/" // the user nobody may lack access to our working directory

	output, err := cmd.CombinedOutput()
	if err != nil {
		b.Fatalf("%s: %v: %s", name, err, output)
	}
	return strings.TrimSpace(string(output))
}

// postgresCommand returns the command line for a program that is installed beside the server.
func (b *bench) postgresCommand(name string, args ...string) []string {
	b.Helper()
	postgres, err := filepath.EvalSymlinks(b.builtProgram("postgres"))
	b.must(err)

	var line []string
	if os.Geteuid() == 0 {
		line = []string{"setpriv", "--reuid", fmt.Sprint(nobody), "--regid", fmt.Sprint(nobody), "--clear-groups", "--pdeathsig", "QUIT"}
	}
	line = append(line, filepath.Join(filepath.Dir(postgres), name))
	return append(line, args...)
}
