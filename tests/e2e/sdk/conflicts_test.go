//go:build e2e

package sdk_test

import (
	"fmt"
	"testing"

	"pipelinedht/tests/harness"
)

// The drivers return the fields of the error itself, and then those of each conflict.
func TestSDKFailedTransactionReportsEveryConflict(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	dst := target{Nodes: []string{n.Address()}}
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		seat := func(name string) args {
			return args{"op": "put", "key": d.language + name, "value": "v", "absent": true}
		}
		taken, _ := d.do(t, dst, "put", args{"key": d.language + "z", "value": "v"})
		operations := []args{
			seat("y"), seat("z"), seat("a"),
			{"op": "check", "key": d.language + "b", "version": 7},
			{"op": "add", "key": d.language + "c", "by": -1, "min": 0},
		}

		want := fmt.Sprintf(`["2 %[1]sz %[2]s condition_failed","2 %[1]sz %[2]s condition_failed",`+
			`"4 %[1]sb 0 condition_failed","5 %[1]sc 0 out_of_bounds"]`, d.language, taken)
		d.expect(t, dst, "conflicts", args{"operations": operations}, want)
	})
}
