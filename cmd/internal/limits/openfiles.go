package limits

import "syscall"

// reservedFiles is how many open files a node needs beside its clients' connections. It needs them for tables and
// logs of the store, for Raft's file, and for connections to other nodes. Without these files, the store
// fails and the node ends. One client too many only costs an idle client its connection.
const reservedFiles = 1024

// minTables of reservedFiles are for the store's tables. 100 GB are some 2,500 tables, and a read of one that is
// not open costs several times as much. So the store also gets a quarter of the files beyond plentyOfFiles.
const minTables, maxTables, plentyOfFiles = 512, 16384, 8192

// tableFiles returns how many tables the store may keep open.
func tableFiles(files uint64) int {
	return int(min(minTables+(max(files, plentyOfFiles)-plentyOfFiles)/4, maxTables))
}

// openFileLimit returns how many files this process may have open; 0 if that is not known. Go has raised the
// soft limit to the hard one at the start.
func openFileLimit() uint64 {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0
	}
	return uint64(limit.Cur)
}

// connectionsWithin returns how many clients may connect. All wanted clients may connect if reservedFiles and
// the store's further tables remain. Where there are very few files, clients get one in eight.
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
