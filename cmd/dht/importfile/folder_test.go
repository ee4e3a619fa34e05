package importfile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func makeFolder(t *testing.T, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	for name, text := range files {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func readFolderAt(root string, o Options) string {
	return describe(o, func(o Options) (*Source, error) { return OpenFolder(root, o), nil })
}

func TestFolderImportStoresEachFileAsValue(t *testing.T) {
	root := makeFolder(t, map[string]string{"a": "A=1\r", "d/é b": "", ".git/config": "x", "d/.env": "x", "large": ""})
	link := filepath.Join(t.TempDir(), "link")
	err := errors.Join(os.Symlink("a", root+"/file"), os.Symlink(".", root+"/loop"), os.Symlink(root, link), os.Truncate(root+"/large", MaxValueBytes+1))
	if err != nil {
		t.Fatal(err)
	}
	want := "p/a=A=1\r\np/d/é b=\np/file=A=1\r\n" + `failed: "large": the file is larger than 32 MiB…
failed: "loop": not a regular file…
note: 2 hidden files or folders are not imported: ".git", "d/.env"`
	expect(t, "by a link", readFolderAt(link, Options{KeyPrefix: "p/"}), want)
	t.Chdir(root)
	expect(t, "the working directory", readFolderAt(".", Options{KeyPrefix: "p/"}), want)
}

func TestFolderImportReadsRowsOfEachFile(t *testing.T) {
	root := makeFolder(t, map[string]string{"a.csv": "id\n1\n,\"x\"\n", "b.txt": "hello", "c.json.gz": compress("gzip", `{"id":2}`)})
	expect(t, "rows", readFolderAt(root, Options{Key: "id", KeyPrefix: "p/"}), `p/1={"id":"1"}
failed: "a.csv", line 3: …
failed: "b.txt": the table has no column "id"…
p/2={"id":2}`)
}

func TestBackupRepositoryIsNotImportedAsFiles(t *testing.T) {
	root := makeFolder(t, map[string]string{"chain-000001/0000-20261226T140400.021Z-5c1e09aa.zst": ""})
	got := describe(Options{}, func(o Options) (*Source, error) { return OpenFolder(root, o), nil })
	expect(t, "a repository", got, "stopped: …use dht restore")
}
