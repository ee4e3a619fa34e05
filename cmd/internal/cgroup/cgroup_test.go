package cgroup

import (
	"math"
	"testing"
	"testing/fstest"
)

// files has the text of files below /sys/fs/cgroup.
type files map[string]string

// seenFrom returns the file system of a process that is in these groups.
func (f files) seenFrom(groups string) fstest.MapFS {
	root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(groups + "\n")}}
	for name, text := range f {
		root["sys/fs/cgroup/"+name] = &fstest.MapFile{Data: []byte(text + "\n")}
	}
	return root
}

func TestMemoryLimitIsTheLowestInHierarchy(t *testing.T) {
	tree := files{
		"system.slice/memory.max":                "1073741824",
		"system.slice/dht.service/memory.max":    "max",
		"small.slice/dht.service/memory.max":     "536870912",
		"slowed.slice/dht.service/memory.max":    "536870912",
		"slowed.slice/dht.service/memory.high":   "402653184", // MemoryHigh= of systemd
		"memory/memory.limit_in_bytes":           "268435456", // a container sees its own cgroup at the root
		"memory/unlimited/memory.limit_in_bytes": "9223372036854771712",
	}
	for groups, want := range map[string]int64{
		"0::/system.slice/dht.service": 1 << 30,
		"0::/small.slice/dht.service":  512 << 20,
		"0::/slowed.slice/dht.service": 384 << 20,
		"0::/":                         math.MaxInt64,
		"4:memory:/docker/1f":          256 << 20,
		"4:memory:/unlimited":          256 << 20,
		"3:cpu,cpuacct:/":              math.MaxInt64,
		"":                             math.MaxInt64,
	} {
		if got := memoryLimit(tree.seenFrom(groups)); got != want {
			t.Errorf("%q: got %d, want %d", groups, got, want)
		}
	}

	bare := files{"memory/memory.limit_in_bytes": "9223372036854771712"}
	if got := memoryLimit(bare.seenFrom("4:memory:/")); got != math.MaxInt64 {
		t.Errorf("without a limit: got %d", got)
	}
}

func TestCPUQuotaIsTheLowestInHierarchy(t *testing.T) {
	none := math.Inf(1)
	v1 := files{
		"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000",
		"cpu/pod/cpu.cfs_quota_us": "25000", "cpu/pod/cpu.cfs_period_us": "50000",
		"cpu/pod/dht/cpu.cfs_quota_us": "-1", "cpu/pod/dht/cpu.cfs_period_us": "100000",
	}
	v2 := files{
		"pod/cpu.max":       "150000 100000",
		"pod/small/cpu.max": "10000 100000",
		"pod/large/cpu.max": "40000 10000",
		"free/cpu.max":      "max 100000",
	}
	for _, c := range []struct {
		name, groups string
		tree         files
		want         float64
	}{
		{"its own", "0::/pod/small", v2, 0.1},
		{"an ancestor's", "0::/pod/large", v2, 1.5},
		{"none", "0::/free", v2, none},
		{"a container", "0::/", files{"cpu.max": "20000 100000"}, 0.2},
		{"no period", "0::/", files{"cpu.max": "20000 0"}, none},
		{"v1, an ancestor's", "4:memory:/\n3:cpuacct,cpu:/pod/dht\n0::/", v1, 0.5},
		{"v1, none", "2:cpuset:/pod\n1:cpu:/", v1, none},
		{"v1, a container", "1:cpu:/docker/1f", files{"cpu/cpu.cfs_quota_us": "3000", "cpu/cpu.cfs_period_us": "1000"}, 3},
		{"no cgroups", "", nil, none},
	} {
		if got := cpuQuota(c.tree.seenFrom(c.groups)); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
