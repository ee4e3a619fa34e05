package fsm

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestHandleCallRejectsInvalidRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		r := c.up[1]
		before := r.Status().LastIndex
		foreign := encodeCommand(header{1, 1, 1 << 40}, &Departing{5})
		whole := seal(request{Propose: foreign})

		for name, body := range map[string][]byte{
			"nothing":                      nil,
			"noise":                        []byte("\x01\x02\x03\x04\x05\x06\x07"),
			"half a request":               whole[:len(whole)/2],
			"no command":                   seal(request{Propose: []byte("x")}),
			"a proposal in another's name": whole,
			"no request":                   seal("hello"),
			"a proposal of a non-peer":     seal(request{Propose: encodeCommand(header{2, 1, 1}, &peerUp{Address: "x"})}),
			"the stop of a non-peer":       seal(request{Stop: 1}),
			"the highest incarnation":      seal(request{Propose: encodeCommand(header{2, 1<<64 - 1, 1}, &peerUp{Address: "x"})}),
			"the highest number":           seal(request{Propose: encodeCommand(header{2, 1, 1<<64 - 1}, &peerUp{Address: "x"})}),
			"the highest timestamp":        seal(request{Propose: encodeCommand(header{2, 1, 1}, &closeTimestamp{1<<64 - 1})}),
		} {
			if b := r.HandleCall(t.Context(), 2, body); b != nil {
				t.Errorf("%s: got a response, want nil", name)
			}
		}

		time.Sleep(time.Second)
		if after := r.Status().LastIndex; after != before {
			t.Errorf("the log grew from %d to %d", before, after)
		}
	})
}
