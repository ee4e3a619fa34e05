package limits

// reservedFiles is how many file descriptors are kept for the store's sstables and WAL, Raft's file, and connections to
// other nodes. If the store runs out of descriptors the node exits, whereas reaching the client limit only closes an
// idle connection.
const reservedFiles = 1024

// reservedFiles includes minOpenSSTables descriptors for sstables. But 100 GB of data is about 2,500 sstables, and reading a
// closed sstable costs several times as much. So the store also gets a quarter of the descriptors beyond plentyOfFiles,
// up to maxOpenSSTables.
const (
	minOpenSSTables = 512
	maxOpenSSTables = 16384
	plentyOfFiles   = 8192
)

// openSSTableLimit returns how many sstables the store may keep open.
func openSSTableLimit(files uint64) int {
	return int(min(minOpenSSTables+(max(files, plentyOfFiles)-plentyOfFiles)/4, maxOpenSSTables))
}

// connectionsWithin returns how many of the wanted connections fit within the open file limit, after subtracting
// reservedFiles and the store's additional sstables. Clients always get at least an eighth of the limit.
func connectionsWithin(files uint64, wanted int) int {
	if files == 0 {
		return wanted
	}
	available := max(files/8, 1)
	if files > reservedFiles {
		available = max(available, files-reservedFiles-uint64(openSSTableLimit(files)-minOpenSSTables))
	}
	return int(min(available, uint64(wanted)))
}
