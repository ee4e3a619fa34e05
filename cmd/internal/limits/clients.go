package limits

import (
	"log/slog"
	"math"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition/kv"
)

// The defaults of kv.Limits suit one unit: 1 GiB and two cores. A node with n units multiplies its limits on work in
// progress, such as requests and TLS handshakes, by n, up to maxUnits. It so keeps the tested ratio of work to resources.
const (
	unitBytes = 1 << 30
	unitCPUs  = 2
	maxUnits  = 8
)

// Connections and watches need no cores, but larger units of memory. If all their clients stall, the default limits
// alone take about 700 MiB, and the store and the long polls need their shares too. A store in memory takes up to half.
const (
	connectionUnitBytes         = 2 << 30
	inMemoryConnectionUnitBytes = 3 << 30
)

// units holds the factors that a node's memory allows for its limits.
type units struct {
	work, connections int
}

// A connection takes connectionBytes while its client sends or reads slowly. A long poll counts as waitingBytes. With its
// connection it takes twice as much, so all long polls together take about a quarter of the memory limit.
const (
	connectionBytes = 64 << 10
	waitingBytes    = 24 << 10
)

// minRequests is the lowest limit on concurrent requests. It is enough for a few batches.
const minRequests = 64

// A long page of a listing takes several MiB while it is built. A node builds one at a time, and one more for every
// listingWorkerBytes of memory beyond smallNodeBytes.
const listingWorkerBytes = 32 << 20

// memoryUnits returns the units in the process's limit or the machine's memory (0 if unknown), whichever is less. A
// node that shares its process cannot tell how much is meant for it, and gets one unit.
func memoryUnits(limit, machine int64, inMemory, ownsProcess bool) units {
	if machine != 0 {
		limit = min(limit, nominal(machine))
	}
	if !ownsProcess || limit == math.MaxInt64 {
		return units{1, 1}
	}

	count := func(bytes int64) int { return int(min(max(limit/bytes, 1), maxUnits)) }
	if inMemory {
		return units{count(unitBytes), count(inMemoryConnectionUnitBytes)}
	}
	return units{count(unitBytes), count(connectionUnitBytes)}
}

// Clients holds the limits on a node's clients. They are fixed when the node starts.
type Clients struct {
	Limits         kv.Limits
	Scale          kv.Scale // Scale.Work is also the limit on concurrent TLS handshakes
	ListingWorkers int      // see host.Config
	canGrow        bool     // more memory would allow more connections
}

// Evicting returns the status of a node whose connections have the given usage, or nil if there is nothing to report.
func (c *Clients) Evicting(usage kv.ConnectionUsage) *status.Evicting {
	if !usage.IsEvicting {
		return nil
	}

	evicting := &status.Evicting{Limit: usage.Size}
	if usage.Size < int64(c.Limits.Connections) {
		evicting.RaisedBy = status.MoreFiles
	} else if c.canGrow {
		evicting.RaisedBy = status.MoreMemory
	}
	return evicting
}

// ForClients fits the limits of one unit to the process's memory, cores and open file limit.
func (m Memory) ForClients(unit kv.Limits, log *slog.Logger) Clients {
	return m.forClients(unit, availableCPUs(), openFileLimit(), log)
}

func (m Memory) forClients(limits kv.Limits, cpus float64, files uint64, log *slog.Logger) Clients {
	within := func(wanted int, limit int64) int { return int(max(min(int64(wanted), limit), 1)) } // 0 would stand for the default
	scale := kv.Scale{Memory: m.units.connections, Work: within(int(cpus)/unitCPUs, int64(m.units.work))}
	limits.LargeBytes = within(limits.LargeBytes, m.Clients)
	limits.Waiting = within(limits.Waiting, m.limit/waitingDivisor/waitingBytes)
	unitConnections := within(limits.Connections, m.limit/connectionsDivisor/connectionBytes)
	canGrow := unitConnections < limits.Connections || (m.ownsProcess && m.units.connections < maxUnits)
	limits.Connections = unitConnections * scale.Memory

	// Ordinary connections may use the sockets that long polls leave free, because an idle connection can be evicted.
	// Long polls and watches cannot be evicted, so they must leave some sockets to the other requests.
	scale.Sockets = connectionsWithin(files, limits.Connections+limits.Waiting)
	limits.Waiting = min(limits.Waiting, max(scale.Sockets-unitConnections, scale.Sockets/4, 1))
	scale.WaitingSockets = max(limits.Waiting, scale.Sockets-limits.Connections/2)
	guaranteed := max(scale.Sockets-limits.Waiting, 1)
	if guaranteed < unitConnections {
		log.Warn("the open file limit allows only a few client connections: raise it (ulimit -n)", "clients", scale.Sockets, "files", files)
	}

	// Allow fewer requests than connections. Blocked requests are shed only when a new request queues for a slot, and
	// no new request can arrive if the blocked requests hold every connection.
	limits.Requests = min(limits.Requests*scale.Work, max(guaranteed/2, minRequests))

	workers := within(int(math.Ceil(cpus))/2, 1+(m.limit-smallNodeBytes)/listingWorkerBytes)
	return Clients{Limits: limits, Scale: scale, ListingWorkers: workers, canGrow: canGrow}
}
