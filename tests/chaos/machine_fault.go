package chaos

import (
	"context"
	"time"

	"pipelinedht/partition/notify"
	"pipelinedht/tests/faultinject"
)

// faultScope is the part of a machine that a machineFault affects.
type faultScope uint8

const (
	inProcess faultScope = iota
	inDisk
	inNetwork // all of the machine's connections, including clients that use its proxy
	inLink    // the connections between two machines, which are both healthy
)

// machineFault makes one machine crash, stall, slow down or fail intermittently. The chaos test checks correctness
// under each such fault, and the benchmark measures its effect on clients.
type machineFault struct {
	name   string
	scope  faultScope
	inject injectFunc
}

// An injectFunc keeps a fault active until ctx is done, and then removes it. It may leave the victim stopped.
type injectFunc func(ctx context.Context, v victim) error

// victim is the member that a machineFault affects.
type victim struct {
	*member
	cluster *cluster
	peer    *member // the other end of the faulty link, for inLink faults
}

var (
	hungWrites = faultinject.DiskRule{Ops: faultinject.DiskWrite | faultinject.DiskSync, Hang: true}
	slowSyncs  = faultinject.SyncDelay(120 * time.Millisecond)

	hungReads   = machineFault{"hung reads", inDisk, withDisk(faultinject.DiskRule{Ops: faultinject.DiskRead, Hang: true})}
	stuttering  = machineFault{"freeze 0.8 s of 3", inProcess, periodic(800*time.Millisecond, 3*time.Second, frozen)}
	stalledDisk = machineFault{"disk stalls 0.8 s of 3", inDisk, periodic(800*time.Millisecond, 3*time.Second, withDisk(hungWrites))}
)

var machineFaults = []machineFault{
	{"kill", inProcess, killed},
	{"freeze", inProcess, frozen},
	// A container that has used up its CPU quota is stopped for the rest of each period of 100 ms.
	{"CPU throttled", inProcess, periodic(90*time.Millisecond, 100*time.Millisecond, frozen)},
	stuttering,
	{"crash loop", inProcess, periodic(2*time.Second, 5*time.Second, crashed)},

	{"disk errors", inDisk, withDisk(faultinject.DiskRule{Ops: faultinject.DiskRead | faultinject.DiskWrite | faultinject.DiskSync, Fail: true})},
	{"hung writes", inDisk, withDisk(hungWrites)},
	hungReads,
	{"fsync +120 ms", inDisk, withDisk(slowSyncs)},
	stalledDisk,

	{"cable pulled", inNetwork, withNetwork(faultinject.Rule{Hold: true})},
	{"delay 200 ms", inNetwork, withNetwork(faultinject.Rule{Delay: 100 * time.Millisecond})}, // each way
	{"link down 2 s of 6", inNetwork, periodic(2*time.Second, 6*time.Second, withNetwork(faultinject.Rule{Hold: true}))},
	{"partial partition", inLink, cutFromPeer},
	{"large packets lost", inNetwork, withNetwork(faultinject.Rule{DropLarge: true})},
}

func (k machineFault) isPossible(c *cluster) bool {
	switch k.scope {
	case inProcess:
		return isDurable(c)
	case inDisk:
		return hasFaultyDisks(c)
	default:
		return hasProxies(c)
	}
}

func killed(ctx context.Context, v victim) error {
	v.cluster.kill(v.member)
	<-ctx.Done()
	return nil
}

// crashed kills the victim, and restarts it when ctx is done.
func crashed(ctx context.Context, v victim) error {
	v.cluster.kill(v.member)
	<-ctx.Done()
	return v.launch(v.Port)
}

func frozen(ctx context.Context, v victim) error {
	if err := v.Freeze(); err != nil {
		return err
	}
	<-ctx.Done()
	return v.Thaw()
}

// withDisk applies a rule to the victim's disk. If the victim exits, it is restarted on that disk, as by a supervisor.
func withDisk(r faultinject.DiskRule) injectFunc {
	const restartDelay = 2 * time.Second
	return func(ctx context.Context, v victim) error {
		v.disk.Set(r)
		defer v.disk.Heal()

		for notify.Sleep(ctx, 50*time.Millisecond) {
			if v.Running() {
				continue
			}
			v.disconnect()
			if !notify.Sleep(ctx, restartDelay) {
				break
			}
			if err := v.launch(v.Port); err != nil {
				return err
			}
		}
		return nil
	}
}

// withNetwork applies a rule to all traffic of the victim.
func withNetwork(r faultinject.Rule) injectFunc {
	return func(ctx context.Context, v victim) error {
		everyone := append(names(v.cluster.members...), faultinject.Outsiders)
		v.cluster.net.SetUntil(ctx, r, faultinject.RoutesBetween(names(v.member), everyone))
		return nil
	}
}

func cutFromPeer(ctx context.Context, v victim) error {
	v.cluster.net.SetUntil(ctx, faultinject.Rule{Hold: true}, faultinject.RoutesBetween(names(v.member), names(v.peer)))
	return nil
}

// periodic returns an injectFunc that runs episode for length at the start of every period.
func periodic(length, period time.Duration, episode injectFunc) injectFunc {
	return func(ctx context.Context, v victim) error {
		for {
			episodeCtx, cancel := context.WithTimeout(ctx, length)
			err := episode(episodeCtx, v)
			cancel()
			if err != nil || !notify.Sleep(ctx, period-length) {
				return err
			}
		}
	}
}
