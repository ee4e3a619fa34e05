package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// maxCommandKeys caps the number of documents that the commands handle, unless -documents is given.
const maxCommandKeys = 20_000

// task is a job for a store's command-line tools. It concerns all documents.
type task string

const (
	keysTask     task = "Command: keys"
	exportTask   task = "Command: export"
	backupTask   task = "Command: backup"
	importTask   task = "Command: import"           // reads what exportTask has written
	shuffledTask task = "Command: import, shuffled" // reads the same lines in random order
	restoreTask  task = "Command: restore"          // reads what backupTask has written
	deleteTask   task = "Command: delete by prefix"
)

// tasks ends with the only task that leaves the store empty.
var tasks = []task{keysTask, exportTask, backupTask, importTask, shuffledTask, restoreTask, deleteTask}

// preparations maps a task to the one that runs before each of its rounds, unmeasured.
var preparations = map[task]task{importTask: deleteTask, shuffledTask: deleteTask, restoreTask: deleteTask, deleteTask: importTask}

// command is a command line, and the files of its standard input and output. An empty name means none.
type command struct {
	argv          []string
	stdin, stdout string
}

// toolbox has a store's command for each task.
type toolbox map[task]command

// measureCommands compares dht's commands for many keys with the last release's, and with PostgreSQL's tools.
func measureCommands(b *bench) {
	selected := slices.DeleteFunc(slices.Clone(tasks), func(t task) bool { return !b.isSelected(string(t)) })
	if len(selected) == 0 {
		return
	}

	sizes := b.documents
	if sizes == nil {
		sizes = []int{min(b.keys, maxCommandKeys)}
	}
	for _, size := range sizes {
		b.scope(fmt.Sprint(size), func(b *bench) {
			b.keys = size
			b.valueBytes = smallValueBytes
			b.skipsWarming = true // the first export reads all documents
			b.compareCommands(selected)
		})
	}
}

func (b *bench) compareCommands(selected []task) {
	var stores []*store
	tools := make(map[*store]toolbox)
	for _, name := range []string{ourStore, releaseStore, postgresStore} {
		if name == ourStore || slices.Contains(b.beside, name) {
			s := b.startStore(name, plainLink)
			stores = append(stores, s)
			tools[s] = b.toolsOf(s)
			b.runCommand(tools[s][exportTask])
			b.runCommand(tools[s][backupTask])
			b.shuffleLines(tools[s][exportTask].stdout)
		}
	}

	for _, t := range selected {
		var rows []*row
		for _, s := range stores {
			if t == deleteTask {
				b.runCommand(tools[s][deleteTask]) // PostgreSQL imports only into an empty table
			}
			rows = append(rows, b.commandRow(s, tools[s], t))
		}

		b.reportClients(fmt.Sprintf("%s, %d documents", t, b.keys), rows...)
		if _, writes := preparations[t]; writes && b.isSelected(otherClientsTitle) {
			b.reportOtherClients(stores, tools, t)
		}
		for _, s := range stores {
			b.checkDocuments(s, tools[s], t)
		}
	}
}

// shuffledSuffix names the copy of a file that shuffleLines writes.
const shuffledSuffix = "-shuffled"

func (b *bench) shuffleLines(path string) {
	b.Helper()
	text, err := os.ReadFile(path)
	b.must(err)
	lines := slices.Collect(bytes.Lines(text))
	rand.New(rand.NewPCG(1, 0)).Shuffle(len(lines), func(i, j int) { lines[i], lines[j] = lines[j], lines[i] })
	b.must(os.WriteFile(path+shuffledSuffix, bytes.Join(lines, nil), 0o600))
}

func (b *bench) toolsOf(s *store) toolbox {
	dir := b.dataDir("files")
	keys := filepath.Join(dir, "keys")
	export := filepath.Join(dir, "export")
	backup := filepath.Join(dir, "backup")

	if s.Store == postgresStore {
		database := "--dbname=postgres://bench@" + s.servers[0].address + "/postgres?sslmode=disable"
		psql := func(sql string) []string { return b.postgresCommand("psql", database, "--no-psqlrc", "--command", sql) }
		return toolbox{
			keysTask:     {argv: psql("COPY (SELECT key FROM documents ORDER BY key) TO STDOUT"), stdout: keys},
			exportTask:   {argv: psql("COPY (SELECT * FROM documents ORDER BY key) TO STDOUT"), stdout: export},
			backupTask:   {argv: b.postgresCommand("pg_dump", database, "--format=custom", "--table=documents"), stdout: backup},
			importTask:   {argv: psql("COPY documents FROM STDIN"), stdin: export},
			shuffledTask: {argv: psql("COPY documents FROM STDIN"), stdin: export + shuffledSuffix},
			restoreTask:  {argv: b.postgresCommand("pg_restore", database, "--data-only"), stdin: backup},
			deleteTask:   {argv: psql("DELETE FROM documents WHERE key LIKE '" + documentPrefix + "%'")},
		}
	}

	program := harness.Program()
	if s.Store == releaseStore {
		program = b.builtProgram("dht-release")
	}
	dht := func(args ...string) []string {
		return slices.Concat([]string{program}, args, []string{"--addr", s.Addresses[0]})
	}
	return toolbox{
		keysTask:     {argv: dht("keys", documentPrefix), stdout: keys},
		exportTask:   {argv: dht("export", documentPrefix), stdout: export},
		backupTask:   {argv: dht("backup", backup)},
		importTask:   {argv: dht("import", export)},
		shuffledTask: {argv: dht("import", export+shuffledSuffix)},
		restoreTask:  {argv: dht("restore", backup)},
		deleteTask:   {argv: dht("delete", "--prefix", documentPrefix, "--yes")},
	}
}

// commandRow returns a row whose rounds each run the task's command once, whatever -time says. The servers' CPU
// time includes the compactions that follow the command.
func (b *bench) commandRow(s *store, tools toolbox, t task) *row {
	r := &row{name: s.Store, servers: s.servers, opsPerRequest: b.keys}
	before, writes := preparations[t]
	if writes {
		r.prepare = func() {
			b.runCommand(tools[before])
			b.awaitIdle(s.servers)
		}
	}

	r.run = func(context.Context, time.Duration) (*loadgen.Result, error) {
		start := time.Now()
		r.clientCPU = b.runCommand(tools[t])
		result := &loadgen.Result{Elapsed: time.Since(start)}
		result.Reads.Add(result.Elapsed)
		if writes {
			b.awaitIdle(s.servers)
		}
		return result, nil
	}
	return r
}

// awaitIdle returns once the servers together use less than a quarter of a core.
func (b *bench) awaitIdle(servers []server) {
	const interval = 100 * time.Millisecond
	for b.ctx.Err() == nil {
		before := b.cpuTime(servers)
		time.Sleep(interval)
		if b.cpuTime(servers)-before < interval/4 {
			return
		}
	}
}

const otherClientsTitle = "Other clients meanwhile"

// reportOtherClients prints the latency of a light load of reads and writes while a task runs, for our own stores.
func (b *bench) reportOtherClients(stores []*store, tools map[*store]toolbox, t task) {
	var rows []*row
	for _, s := range stores {
		if s.Store == postgresStore {
			continue
		}
		clients := b.load(loadgen.Numbered("other-", 1000), 0.5, s.servers...)
		clients.Connections = len(s.servers)

		r := b.commandRow(s, tools[s], t)
		r.opsPerRequest = 1
		r.run = func(context.Context, time.Duration) (*loadgen.Result, error) {
			return b.sampleDuring(clients, func() error {
				b.runCommand(tools[s][t])
				return nil
			}).Result, nil
		}
		rows = append(rows, r)
	}
	b.report(otherClientsTitle, rows...)
}

// checkDocuments fails unless the store has as many documents as it should after a task.
func (b *bench) checkDocuments(s *store, tools toolbox, after task) {
	b.Helper()
	want := b.keys
	if after == deleteTask {
		want = 0
	}

	b.runCommand(tools[keysTask])
	keys, err := os.ReadFile(tools[keysTask].stdout)
	b.must(err)
	if got := bytes.Count(keys, []byte("\n")); got != want {
		b.Fatalf("%s: %s has %d documents afterwards, want %d", after, s.Store, got, want)
	}
}

// runCommand runs a command, which must succeed, and returns its CPU time.
func (b *bench) runCommand(c command) time.Duration {
	b.Helper()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(b.ctx, c.argv[0], c.argv[1:]...)
	cmd.Dir = "/" // the user nobody may lack access to our working directory
	cmd.Env = envWithoutSettings()
	cmd.Stderr = &stderr

	if c.stdin != "" {
		in, err := os.Open(c.stdin)
		b.must(err)
		defer in.Close()
		cmd.Stdin = in
	}
	if c.stdout != "" {
		out, err := os.Create(c.stdout)
		b.must(err)
		defer out.Close()
		cmd.Stdout = out
	}

	if err := cmd.Run(); err != nil {
		b.must(fmt.Errorf("%s: %w: %s", cmd, err, &stderr))
	}
	return cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
}
