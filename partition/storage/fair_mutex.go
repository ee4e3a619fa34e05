package storage

// fairMutex is a lock that may be held across disk I/O. Waiters get it in turn, so neither the committer nor background
// work starves the other. Unlike with sync.Mutex, simulated time (testing/synctest) passes while they wait.
type fairMutex chan struct{}

func newFairMutex() fairMutex { return make(fairMutex, 1) }

func (m fairMutex) Lock() { m <- struct{}{} }

func (m fairMutex) Unlock() { <-m }
