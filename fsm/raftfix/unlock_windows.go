package raftfix

import "os"

// unlock does nothing, because Windows releases bbolt's lock when the file is closed.
func unlock(*os.File) {}
