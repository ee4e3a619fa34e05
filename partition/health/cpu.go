package health

import (
	"math/bits"
	"time"
)

// cpu is how busy this process has been. To its peers, a node that has a hot key or most of the clients looks like one
// that is starved of CPU. But it uses all of its processors, and a starved one does not get them.
type cpu struct {
	used        time.Duration // so far, by each processor
	usedAtRound time.Duration // the same when the round began
	// saturated has a bit for each round, the last one lowest, in which the processors were nearly always busy.
	saturated uint32
}

// OnCPUTime records the CPU time that the process has used so far, divided by the number of its processors.
func (m *Monitor) OnCPUTime(used time.Duration) {
	if m.cpu.used == 0 {
		m.cpu.usedAtRound = used
	}
	m.cpu.used = used
}

func (c *cpu) endRound(length time.Duration) {
	c.saturated <<= 1
	if c.used-c.usedAtRound > length*4/5 {
		c.saturated |= 1
	}
	c.usedAtRound = c.used
}

// isSaturated reports whether this node's own load explains late responses, to it and from it.
func (m *Monitor) isSaturated() bool { return !m.IsSlow() && m.cpu.explainsStrikes() }

// explainsStrikes reports whether the process was saturated in as many rounds as it takes to keep a complaint up. It
// looks two rounds further back than the peers, whose rounds end at other times.
func (c *cpu) explainsStrikes() bool {
	const remembered = 1<<(rememberedRounds+2) - 1
	return bits.OnesCount32(c.saturated&remembered) >= strikesToBlame-1
}
