package limits

import "syscall"

// reservedFiles is how many open files a node needs besides its clients' connections: for the store's sstables and
// WAL, for Raft's file, and for connections to other nodes. Without them the store fails and the node exits, whereas
// one client too many only costs an idle client its connection.
const reservedFiles = 1024

// minTables of the reservedFiles are for sstables. 100 GB are some 2,500 of them, and a read of one that is not open
// costs several times as much. So the store also gets a quarter of the files beyond plentyOfFiles.
const (
	minTables     = 512
	maxTables     = 16384
	plentyOfFiles = 8192
)

// tableFiles returns how many sstables the store may keep open.
func tableFiles(files uint64) int {
	return int(min(minTables+(max(files, plentyOfFiles)-plentyOfFiles)/4, maxTables))
}

// openFileLimit returns how many files this process may have open, or 0 if that is not known. The Go runtime has
// raised the soft limit to the hard one at startup.
func openFileLimit() uint64 {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0
	}
	return uint64(limit.Cur)
}

// connectionsWithin returns how many of the wanted connections fit into a limit of open files, after reservedFiles
// and the store's further sstables. If there are very few files, clients get one in eight.
func connectionsWithin(files uint64, wanted int) int {
	if files == 0 {
		return wanted
	}
	available := max(files/8, 1)
	if files > reservedFiles {
		available = max(available, files-reservedFiles-uint64(tableFiles(files)-minTables))
	}
	return int(min(available, uint64(wanted)))
}
