package limits

import (
	"errors"
	"fmt"
	"syscall"

	"pipelinedht/partition/storage"
)

// WithRemedy adds advice to a file system error. The errno alone can mislead: "no space left" may also mean that the
// inodes are used up. The advice also says that the data is intact, so that users do not empty the directory.
func WithRemedy(err error) error {
	if errors.Is(err, storage.ErrLocked) { // a lock conflict can also be reported as EACCES
		return err
	}

	const localDisk = "keep the data on a local disk, since this file system cannot lock, map or sync files as the store requires"
	remedies := []struct {
		number syscall.Errno
		remedy string
	}{
		{syscall.ENOSPC, "free some disk space or inodes (see df and df -i)"},
		{syscall.EDQUOT, "the user's disk quota is used up: raise the quota, or remove files of that user"},
		{syscall.EFBIG, "raise the limit on the size of files (ulimit -f)"},
		{syscall.EMFILE, "raise the limit on open files (ulimit -n)"},
		{syscall.ENFILE, "the whole machine has too many open files: raise fs.file-max"},
		{syscall.EROFS, "mount the disk writable (if it became read-only by itself, check the system log for disk errors)"},
		{syscall.EACCES, "let the user that runs dht read and write the directory and all files in it"},
		{syscall.EPERM, "let the user that runs dht read and write the directory and all files in it"},
		// These come from shared folders of virtual machines, and from some network file systems.
		{syscall.EINVAL, localDisk},
		{syscall.ENODEV, localDisk},
		{syscall.ENOLCK, localDisk},
		{syscall.ENOTSUP, localDisk},
	}

	for _, r := range remedies {
		if errors.Is(err, r.number) {
			return fmt.Errorf("%w: the data is not corrupt; %s, and start the node again", err, r.remedy)
		}
	}
	return err
}
