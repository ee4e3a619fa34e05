package data

import (
	"testing"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/httpapi/client"
)

func TestBackupEndsOnlyTheAlertOfItsOwnRepository(t *testing.T) {
	n, dir := dht.StartNode(t, nil), t.TempDir()
	c := client.New(n.Address)
	defer c.Close()
	for _, repository := range []string{dir, "s3://dead"} {
		if err := c.RecordBackupOf(t.Context(), repository, time.Now().Add(-time.Hour), time.Minute); err != nil {
			t.Fatal(err)
		}
	}
	status := func(args string) clitest.Result { return n.Run(t, "", clitest.SplitArgs("status -o json "+args)...) }

	t.Chdir(dir)
	runAll(t, n, "backup ./")

	expectMessages(t, status("s3://dead"), cli.ExitUsage)
	expectMessages(t, status("--clear-backup ''"), cli.ExitError)
	expectMessages(t, status(""), cli.ExitOK, "--clear-backup s3://dead")
	expectMessages(t, status("--clear-backup s3://dead"), cli.ExitOK, dir, `"summary": "the last restore point`)
}
