package importfile

import (
	"path/filepath"
	"testing"
)

func TestFolderImportOfDriveLetterReadsItsCurrentFolder(t *testing.T) {
	root := makeFolder(t, map[string]string{"a": "1", "d/b": "2"})
	t.Chdir(root)
	drive := filepath.VolumeName(root)
	for _, name := range []string{drive, drive + ".", root, root + `\`} {
		expect(t, name, readFolderAt(name, Options{}), "a=1\nd/b=2")
	}
}
