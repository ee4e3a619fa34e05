package chaos

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// quotaPeriod is the CPU quota period in microseconds. It is the default in both Linux and Kubernetes.
const quotaPeriod = 100_000

// cpuGroup is the directory of a cgroup with a CPU quota. It is nested in the test's cgroup, whose limits still apply.
type cpuGroup string

// checkCPUQuotas returns an error if this process may not set CPU quotas.
func checkCPUQuotas() error {
	g, err := newCPUGroup(0.1)
	if err != nil {
		return fmt.Errorf("cannot create a cgroup with a CPU quota: %w", err)
	}
	return g.remove()
}

func newCPUGroup(cpus float64) (cpuGroup, error) {
	parent, isV1, err := ownCPUGroup()
	if err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp(parent, "dht-bench-")
	if err != nil {
		return "", err
	}

	g := cpuGroup(dir)
	quota := int(cpus * quotaPeriod)
	if isV1 {
		err = g.write("cpu.cfs_quota_us", quota)
	} else {
		// In v2, a group that has processes can share its CPU only with threaded children.
		err = errors.Join(g.write("cgroup.type", "threaded"), g.write("cpu.max", quota))
	}
	if err != nil {
		return "", errors.Join(err, g.remove())
	}
	return g, nil
}

// ownCPUGroup returns the directory of the cgroup that controls the CPU of this process.
func ownCPUGroup() (dir string, isV1 bool, err error) {
	groups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return "", false, err
	}

	for line := range strings.Lines(string(groups)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(rest, ":")
		if slices.Contains(strings.Split(controllers, ","), "cpu") {
			return filepath.Join("/sys/fs/cgroup/cpu", group), true, nil
		}
		if controllers == "" { // cgroups v2, which is always listed last
			return filepath.Join("/sys/fs/cgroup", group), false, nil
		}
	}
	return "", false, errors.New("no cgroup controls the CPU")
}

// add moves a process into the group, with all its threads.
func (g cpuGroup) add(pid int) error { return g.write("cgroup.procs", pid) }

// remove deletes the cgroup. It fails if the cgroup still contains a process.
func (g cpuGroup) remove() error { return os.Remove(string(g)) }

// write sets a control file of the cgroup. It never creates the file, so it fails if g is an ordinary directory.
func (g cpuGroup) write(file string, value any) error {
	f, err := os.OpenFile(filepath.Join(string(g), file), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = fmt.Fprint(f, value)
	return errors.Join(err, f.Close())
}

// limitCPU moves a running member into a new cgroup with a CPU quota. When the test ends, it kills the member and
// removes the cgroup.
func (c *cluster) limitCPU(m *member, cpus float64) error {
	g, err := newCPUGroup(cpus)
	if err != nil {
		return err
	}
	c.t.Cleanup(func() {
		m.Kill()
		if err := g.remove(); err != nil {
			c.t.Errorf("%v", err)
		}
	})
	return g.add(m.PID())
}
