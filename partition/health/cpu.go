package health

import (
	"math/bits"
	"time"
)

// cpu tracks this process's CPU usage. To its peers, a node with a hot key or most of the clients looks like a node
// that is starved of CPU. The usage tells them apart: a busy node uses all its processors, and a starved node cannot.
type cpu struct {
	used        time.Duration // CPU time used so far, per processor
	usedAtRound time.Duration // value of used at the start of the measurement round
	// saturated has one bit per measurement round, set if usage exceeded 80%. Bit 0 is the latest round.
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

// isSaturated reports whether this node's own CPU load explains the slow round trips between it and its peers.
func (m *Monitor) isSaturated() bool { return !m.IsSlow() && m.cpu.explainsSlowRounds() }

// explainsSlowRounds reports whether the CPU was saturated in enough rounds to explain why peers report this node as
// slow. It looks back two rounds further than the peers do, because their rounds are not aligned with this node's.
func (c *cpu) explainsSlowRounds() bool {
	const remembered = 1<<(rememberedRounds+2) - 1
	return bits.OnesCount32(c.saturated&remembered) >= outlierStrikes-1
}
