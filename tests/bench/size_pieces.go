package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"pipelinedht/tests/harness"
)

const (
	// intervalsPerBackup is how long a full backup takes at the rate that the nodes are limited to.
	intervalsPerBackup = 10
	// Clients overwrite 1/overwrittenShare of the data in that time. The points need as much of the rate.
	overwrittenShare = 4
)

// measurePieces measures what a long full backup costs, and what an interruption of it does.
func measurePieces(s *sizeBench) {
	s3 := s.startS3()
	nodes := s.startCluster(s.pointNodes, harness.Spec{}, s.partitions)
	repo := &repository{fixture: fixture{nodes: nodes}, dir: s.dataDir("repository")}

	// The second point outgrows the first, so the next full backup is due.
	var toS3 []*backupRun
	for _, size := range []byteSize{s.data / 10, s.data} {
		repo.data = newDataset("key-", size, byteSize(s.valueBytes))
		s.loadDataset(repo.data, nodes...)
		s.addPoint(repo)
		run := s.startBackup(nodes, fmt.Sprint("s3://bucket/", int64(size)), s3...)
		s.awaitFull(run)
		toS3 = append(toS3, run)
	}
	tenth, undisturbed := toS3[0], toS3[1]
	s.printf("\nmemory of dht backup with S3: %v, with a tenth of the data %v: %.2f\n",
		undisturbed.memory, tenth.memory, undisturbed.memory.per(tenth.memory))

	s.reportOverwrites(repo)
	s.reportInterruptions(nodes, undisturbed.read)
}

// reportOverwrites runs the same overwrites twice from the same disks: during a full backup, and without any.
func (s *sizeBench) reportOverwrites(repo *repository) {
	copies := s.dataDir("disks")
	s.restartPaced(repo.nodes, func(n *harness.Node) error { return os.CopyFS(filepath.Join(copies, n.Name), os.DirFS(n.DataDir)) })
	start := time.Now()
	run := s.startBackup(repo.nodes, repo.dir)
	rounds, with := s.overwriteUntil(repo.fixture, func(int) bool { return s.hasFull(run) })
	run.kill()

	var longest time.Duration
	previous := start
	for _, at := range run.points {
		longest = max(longest, at.Sub(previous))
		previous = at
	}
	s.printf("full backup under overwrites: %.1f intervals of %v, with %d points; longest time between two, in intervals: %.2f\n",
		s.inIntervals(previous.Sub(start)), s.backupInterval(), len(run.points), s.inIntervals(longest))

	s.restartPaced(repo.nodes, func(n *harness.Node) error {
		return errors.Join(os.RemoveAll(n.DataDir), os.Rename(filepath.Join(copies, n.Name), n.DataDir))
	})
	_, without := s.overwriteUntil(repo.fixture, func(round int) bool { return round == rounds })
	s.printf("peak disk of a node under overwrites: %v during a full backup, %v without: %.2f\n", with, without, with.per(without))
}

// overwriteUntil overwrites random keys at a steady rate, and returns the most disk space that a node has used.
func (s *sizeBench) overwriteUntil(f fixture, isDone func(round int) bool) (rounds int, peak byteSize) {
	const roundsPerInterval = 10
	for ; !isDone(rounds); rounds++ {
		next := time.Now().Add(s.backupInterval() / roundsPerInterval)
		s.overwrite(f, f.data.Count()/(overwrittenShare*intervalsPerBackup*roundsPerInterval))
		for _, n := range f.nodes {
			tables, _ := s.diskInUse(n.DataDir)
			peak = max(peak, tables)
		}
		s.sleep(time.Until(next))
	}
	return rounds, peak
}

// reportInterruptions spreads a rolling restart and a kill of the command over a first backup.
func (s *sizeBench) reportInterruptions(nodes []*harness.Node, undisturbed byteSize) {
	dir := s.dataDir("interrupted")
	killed := s.startBackup(nodes, dir)
	pause := intervalsPerBackup * s.backupInterval() / time.Duration(2*len(nodes)+2)
	s.sleep(pause)
	killed.kill()

	resumed := s.startBackup(nodes, dir)
	restarts := 0
	for _, n := range nodes {
		s.sleep(pause)
		if s.hasFull(resumed) || killed.hasFull.Load() {
			break
		}
		s.must(n.Stop())
		s.launchPaced(n)
		s.must(s.awaitSettled(nodes))
		restarts++
	}
	if !killed.hasFull.Load() {
		s.awaitFull(resumed)
	}
	resumed.kill()

	read := killed.read + resumed.read
	s.printf("read for a full backup through a kill and %d restarts: %v, undisturbed %v: %.2f\n", restarts, read, undisturbed, read.per(undisturbed))
}

// backupInterval is -every, but no less than dht backup takes.
func (s *sizeBench) backupInterval() time.Duration { return max(s.pointInterval, time.Second) }

func (s *sizeBench) inIntervals(d time.Duration) float64 {
	return d.Seconds() / s.backupInterval().Seconds()
}

// restartPaced stops all nodes, calls meanwhile for each, and starts them with launchPaced.
func (s *sizeBench) restartPaced(nodes []*harness.Node, meanwhile func(*harness.Node) error) {
	for _, n := range nodes {
		n.Kill()
	}
	for _, n := range nodes {
		s.must(meanwhile(n))
	}
	for _, n := range nodes {
		s.launchPaced(n)
	}
	s.must(s.awaitSettled(nodes))
}

// launchPaced starts a node with the rate at which a full backup takes intervalsPerBackup.
func (s *sizeBench) launchPaced(n *harness.Node) {
	const minRate = 64 << 10
	rate := float64(s.data) / float64(s.pointNodes) / (intervalsPerBackup * s.backupInterval()).Seconds()
	n.Launch(n.Port, "--background-rate", fmt.Sprint(max(int64(rate), minRate)))
}

// startS3 starts rclone's S3 server on loopback, with one bucket. It returns the variables for its clients.
func (s *sizeBench) startS3() (env []string) {
	dir := s.dataDir("s3")
	s.must(os.Mkdir(filepath.Join(dir, "bucket"), 0o700))
	address := fmt.Sprint("127.0.0.1:", harness.FreePort(s))
	server := exec.CommandContext(s.ctx, "rclone", "serve", "s3", dir, "--addr", address, "--auth-key", "bench-id,bench-key")
	server.Env = []string{"HOME=" + dir}
	s.must(server.Start())
	s.Cleanup(func() {
		server.Process.Kill()
		server.Wait()
	})

	s.must(s.await("rclone listens", func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	}))
	return []string{"AWS_ENDPOINT_URL=http://" + address, "AWS_ACCESS_KEY_ID=bench-id", "AWS_SECRET_ACCESS_KEY=bench-key"}
}
