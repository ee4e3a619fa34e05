package data

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/httpapi/client"
)

func TestBackupClearsOverdueAlertOnlyForItsRepository(t *testing.T) {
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
	expectMessages(t, status("--clear-backup s3://dead/"), cli.ExitOK, dir, `"summary": "the last restore point`)
	expectMessages(t, status("--clear-backup ./"), cli.ExitOK)
	expectMessages(t, status("--clear-backup "+dir), cli.ExitError, "no backups are expected")
}

func TestClearBackupReportsSuccessWhenStatusRequestFails(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodDelete {
			http.Error(w, "it needs metrics", http.StatusForbidden)
		}
	}))
	defer node.Close()

	r := dht.At(node.URL).Run(t, "", "status", "--clear-backup")

	expectMessages(t, r, cli.ExitError, "--clear-backup succeeded", "it needs metrics")
}

func TestBackupToNewRepositoryExplainsHowToClearOldAlert(t *testing.T) {
	t.Parallel()
	n, january, february := dht.StartNode(t, nil), t.TempDir(), t.TempDir()
	if got := serveUntilFullPoint(t, n, january); got.Stderr != "" {
		t.Errorf("the first repository: got %+v", got)
	}

	expectMessages(t, serveUntilFullPoint(t, n, february), cli.ExitOK, "dht status --clear-backup "+january)
}
