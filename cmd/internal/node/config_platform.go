package node

import (
	"fmt"
	"runtime"
)

// HasDiskSupport is false on Windows, because the store has not been tested against power loss there.
const HasDiskSupport = runtime.GOOS != "windows"

var errNoDiskSupport = fmt.Errorf("%w: --data-dir does not work on Windows, where a node keeps its data in memory only. "+
	"To keep data on disk, run the node in WSL or in a container", ErrConfig)
