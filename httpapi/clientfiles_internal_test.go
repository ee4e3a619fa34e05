package httpapi

import (
	"io/fs"
	"strings"
	"testing"
)

func TestEmbeddedClientsOmitUnitTests(t *testing.T) {
	err := fs.WalkDir(clientSources, ".", func(path string, _ fs.DirEntry, err error) error {
		if strings.Contains(path, "_test.") {
			t.Errorf("the binary embeds %s", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
