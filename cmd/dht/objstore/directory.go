package objstore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"

	"pipelinedht/cmd/dht/localfs"
)

// partialDir holds the files that are still being written.
const partialDir = ".dht-unfinished"

// Backups hold all values, so only their owner may read them.
const (
	fileMode = 0o600
	dirMode  = 0o700
)

// directory is a Store with one file per object. os.Root prevents symbolic links from escaping the directory.
type directory struct {
	root   *os.Root
	notify func(message string) // may be nil
}

func openDirectory(name string, o Options) (Store, error) {
	if o.Create {
		if err := createDurably(filepath.Clean(name)); err != nil {
			return nil, err
		}
	}
	root, err := os.OpenRoot(name)
	if err != nil {
		return nil, err
	}
	return directory{root, o.Notify}, nil
}

// createDurably is os.MkdirAll with a sync of each parent that it changes.
func createDurably(dir string) error {
	parent := filepath.Dir(dir)
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || parent == dir {
		return err
	}
	if err := createDurably(parent); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, dirMode); err != nil {
		return err
	}
	return localfs.SyncDir(os.Open, parent)
}

func (d directory) String() string { return d.root.Name() }

func (d directory) Close() error { return d.root.Close() }

func (d directory) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if err := errors.Join(ctx.Err(), checkName(name)); err != nil {
		return nil, err
	}
	info, err := d.root.Stat(name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() { // opening a named pipe would block
		return nil, d.irregular(name)
	}
	return d.root.Open(name)
}

func (d directory) irregular(name string) error {
	return fmt.Errorf("%q in %s is not a regular file", name, d)
}

func (d directory) List(ctx context.Context, prefix string) ([]Object, error) {
	var objects []Object
	err := fs.WalkDir(d.root.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return ignoreMissing(err) // the writer may delete while we list
		}

		matches := strings.HasPrefix(name, prefix)
		isAncestor := strings.HasPrefix(prefix, name+"/")
		isHidden := isReserved(name) || name == "lost+found" // only root can read a volume's lost+found
		isWanted := (matches || isAncestor) && !isHidden
		switch {
		case entry.IsDir() && !isWanted:
			return fs.SkipDir
		case entry.IsDir() || !isWanted:
			return ctx.Err()
		case !entry.Type().IsRegular(): // skipping a link would make the objects behind it look deleted
			return d.irregular(name)
		case !matches:
			return nil
		}

		info, err := entry.Info()
		if err == nil {
			objects = append(objects, Object{name, info.Size()})
		}
		return ignoreMissing(err)
	})

	sortByName(objects)
	return objects, err
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// Lock takes a file lock, which the operating system releases when the process ends.
func (d directory) Lock(context.Context) (Writer, error) {
	lock, err := d.root.OpenFile(lockName, os.O_RDWR|os.O_CREATE, fileMode)
	if err != nil {
		return nil, fmt.Errorf("cannot lock %s: %w", d, err)
	}

	err = localfs.TryLock(lock)
	if errors.Is(err, localfs.ErrLocked) {
		err = ErrLocked
	}
	if err != nil {
		lock.Close()
		return nil, fmt.Errorf("cannot lock %s: %w", d, err)
	}

	if err := d.root.RemoveAll(partialDir); err != nil && d.notify != nil {
		d.notify(fmt.Sprintf("cannot delete an unfinished file in %s: %v", d, err))
	}
	return &directoryWriter{root: d.root, lock: lock}, nil
}

type directoryWriter struct {
	root *os.Root
	lock *os.File
	mu   sync.Mutex // keeps Delete from removing an empty directory that Put is about to use
}

// Unlock leaves the lock file, because the next writer may have opened it already.
func (w *directoryWriter) Unlock() error { return w.lock.Close() }

// checkLock fails if the lock file was removed or replaced, because another writer could then lock a new file. It looks
// the file up by path, since w.root would still refer to a directory that was renamed or hidden by a mount.
func (w *directoryWriter) checkLock() error {
	held, err := w.lock.Stat()
	if err != nil {
		return fmt.Errorf("%w: %v", ErrLockLost, err)
	}

	current, err := os.Stat(w.lock.Name())
	if ignoreMissing(err) != nil {
		return err
	}
	if !os.SameFile(held, current) {
		return fmt.Errorf("%w: %s was removed or replaced", ErrLockLost, w.lock.Name())
	}
	return nil
}

func (w *directoryWriter) Put(ctx context.Context, name string, content io.Reader) error {
	if err := errors.Join(checkName(name), w.checkLock()); err != nil {
		return err
	}

	partial := path.Join(partialDir, rand.Text())
	defer w.root.Remove(partial)
	if err := w.writeFile(partial, content); err != nil {
		return err
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if err := errors.Join(ctx.Err(), w.checkLock()); err != nil {
		return err
	}
	if err := w.root.MkdirAll(path.Dir(name), dirMode); err != nil {
		return err
	}
	if err := w.root.Rename(partial, name); err != nil {
		return err
	}

	// Sync all ancestors. Even an existing directory may not be durable, if the process that created it was killed.
	for child := name; child != "."; child = path.Dir(child) {
		if err := localfs.SyncDir(w.root.Open, path.Dir(child)); err != nil {
			return err
		}
	}
	return nil
}

func (w *directoryWriter) writeFile(name string, content io.Reader) error {
	if err := w.root.MkdirAll(path.Dir(name), dirMode); err != nil {
		return err
	}
	f, err := w.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode)
	if err != nil {
		return err
	}

	_, err = io.Copy(f, content)
	if err == nil {
		err = f.Sync()
	}
	localfs.DropCache(f) // verification must read from the disk, or it would miss a bad write
	return errors.Join(err, f.Close())
}

func (w *directoryWriter) Delete(ctx context.Context, name string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := errors.Join(ctx.Err(), checkName(name), w.checkLock()); err != nil {
		return err
	}
	if err := w.root.Remove(name); err != nil {
		return ignoreMissing(err)
	}

	dir := path.Dir(name)
	for dir != "." && w.removeIfEmpty(dir) {
		dir = path.Dir(dir)
	}
	return localfs.SyncDir(w.root.Open, dir)
}

func (w *directoryWriter) removeIfEmpty(dir string) bool {
	info, err := w.root.Lstat(dir) // Remove would also delete a symbolic link to a non-empty directory
	return err == nil && info.IsDir() && w.root.Remove(dir) == nil
}
