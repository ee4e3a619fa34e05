package data

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/tests/harness"
)

func TestRestoreFromARepository(t *testing.T) {
	n, dir := dht.StartNode(t, nil, "--name", "peer1"), t.TempDir()
	restore := func(flags string) clitest.Result { return n.Run(t, "", clitest.SplitArgs("restore "+dir+" "+flags)...) }
	offline := dht.At(harness.DeadAddress(t))
	restore("--list -o json").Expect(t, "no points", cli.ExitOK, "{\n  \"points\": []\n}\n")
	expectMessages(t, restore("--check"), cli.ExitError, "no restore point")
	expectMessages(t, restore("--exact --yes"), cli.ExitError, "no restore point", "nothing was written")

	runAll(t, n, "put a/1 first", "put a/2 first", "put b first", "backup "+dir)
	first, _ := stateOf(t, n)
	runAll(t, n, "put a/1 second", "del a/2", "put a/3 second", "backup "+dir)
	second, _ := stateOf(t, n)
	var list struct{ Points []pointRow }
	got := offline.Run(t, "", "restore", dir, "--list", "-o", "json")
	if err := json.Unmarshal([]byte(got.Stdout), &list); err != nil || len(list.Points) != 2 {
		t.Fatalf("--list: got %+v, %v", got, err)
	}
	early, late := list.Points[0].Time, list.Points[1].Time
	expectMessages(t, restore("--list"), cli.ExitOK, early+"  full  ", late+"  increment  ")
	offline.Run(t, "", "restore", dir, "--check").Expect(t, "--check", cli.ExitOK, "2 points can be restored: "+early+" to "+late+"\n")

	runAll(t, n, "del -r a/ --yes")
	expectMessages(t, restore("--dry-run"), cli.ExitOK, "using the restore point of "+late, "2 keys would be written")
	expectMessages(t, restore("--prefix a/3 -o json"), cli.ExitOK, `"restored": 1`, `"point": "`+late)
	expectMessages(t, restore(""), cli.ExitOK)
	expectState(t, n, second)
	expectMessages(t, restore("--at 2999-01-01T00:00Z --dry-run"), cli.ExitOK, "is in the future", "using the restore point of "+late)
	expectMessages(t, restore("--at 7d"), cli.ExitError, "the earliest is from "+early)
	expectMessages(t, restore("--exact --yes --prefix a/ --at "+early), cli.ExitOK, "2 keys written, 1 deleted, 0 unchanged")
	expectState(t, n, first)
	expectMessages(t, offline.Run(t, "", "restore", dir, "--at", "0s"), cli.ExitError, "run this again with --at "+late)

	objects, err := filepath.Glob(filepath.Join(dir, "*", "*"))
	if err != nil || len(objects) != 4 {
		t.Fatalf("got the objects %q, %v", objects, err)
	}
	expectMessages(t, n.Run(t, "", "restore", objects[1], "--at", "1m"), cli.ExitUsage, "are for a repository")
	for _, name := range objects {
		eachDamage(t, name, func() {
			expectMessages(t, restore("--check"), cli.ExitError, filepath.Base(name), "CANNOT be restored")
			expectMessages(t, restore("--exact --yes"), cli.ExitError, filepath.Base(name), "nothing was written")
		})
	}
	expectState(t, n, first)
	eachDamage(t, objects[3], func() {
		restore("--check --at "+early).Expect(t, "--check --at", cli.ExitOK, "1 point can be restored: "+early+"\n")
		expectMessages(t, restore("--check --at 0s"), cli.ExitError, "CANNOT be restored: "+late)
		restore("--check").Expect(t, "--check", cli.ExitError, "1 point can be restored: "+early+"\n1 point CANNOT be restored: "+late+"\n")
	})
}

// eachDamage calls check while a file is truncated, and while it is missing.
func eachDamage(t *testing.T, name string, check func()) {
	must := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	whole, err := os.ReadFile(name)
	must(err)
	must(os.WriteFile(name, whole[:len(whole)-2], 0o600))
	check()
	must(os.Remove(name))
	check()
	must(os.WriteFile(name, whole, 0o600))
}

func TestRestoreSuggestsLastPointBeforeDataLoss(t *testing.T) {
	lost, dir := dht.StartNode(t, nil, "--name", "lost"), t.TempDir()
	n := dht.StartNode(t, nil, "--name", "new")
	restore := func(flags string) clitest.Result { return n.Run(t, "", clitest.SplitArgs("restore "+dir+" "+flags)...) }
	runAll(t, lost, "put k v", "backup "+dir)
	want, _ := stateOf(t, lost)
	before := strings.Fields(restore("--list").Stdout)[3]

	runAll(t, n, "backup --full "+dir, "backup "+dir)

	expectMessages(t, restore("--list"), cli.ExitOK, "the cluster was replaced before this point")
	expectMessages(t, restore("--list -o json"), cli.ExitOK, `"loss": "replaced"`, `"before_loss": "`+before)
	expectMessages(t, restore("-o json"), cli.ExitOK, "use --at "+before, `"before_loss": "`+before)
	if got := restore("--at " + before); strings.Contains(got.Stderr, "warning") {
		t.Errorf("the point before the loss: got %+v", got)
	}
	expectState(t, n, want)
}
