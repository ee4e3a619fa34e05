package limits

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
)

// Shared folders of virtual machines return these errnos when a file is synced, mapped or locked.
func TestErrorAdvisesLocalDiskWhenFileSystemIsUnsuitable(t *testing.T) {
	for _, number := range []syscall.Errno{syscall.EINVAL, syscall.ENODEV, syscall.ENOLCK, syscall.ENOTSUP} {
		err := WithRemedy(fmt.Errorf("raft store: %w", number))
		if !strings.Contains(err.Error(), "the data is not corrupt; keep the data on a local disk") {
			t.Errorf("%v", err)
		}
	}
}
