package data

import "os"

// Windows neither removes nor renames a file that is open, so a partial file needs no lock.

func createPartialFile(dir string) (*os.File, error) { return os.CreateTemp(dir, partialPrefix) }

func removeUnlessInUse(name string) { os.Remove(name) }

func renameAndClose(f *os.File, name string) error {
	if err := f.Close(); err != nil {
		return err
	}
	return os.Rename(f.Name(), name)
}
