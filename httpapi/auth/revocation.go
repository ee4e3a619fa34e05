package auth

import (
	"context"
	"time"

	"pipelinedht/partition/kv"
)

// longRequest is a watch or long poll. It may take hours, so it is canceled if its permission is revoked.
type longRequest struct {
	caller kv.Caller
	need   kv.Permission
	key    string
	cancel context.CancelCauseFunc
}

// authState captures the inputs that EndLost checks for changes. It includes the time, because certificates expire
// without any file changing.
type authState struct {
	acl    *acl
	tls    *clientTLS
	minute int64
}

// EndLost cancels the watches and long polls whose permission has been revoked. The owner of the Access calls it
// every second.
func (a *Access) EndLost() {
	if a == nil {
		return
	}

	state := authState{acl: a.current(), minute: time.Now().Unix() / 60}
	if a.cfg.Certificate != nil {
		state.tls = a.cfg.Certificate.files.Current()
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	if state == a.lastChecked {
		return
	}

	a.lastChecked = state
	for req := range a.longRunning {
		if err := a.Authorize(req.caller, req.need, req.key); err != nil {
			req.cancel(err)
		}
	}
}

// OnRevoke calls cancel if the caller loses a permission before stop is called.
func (a *Access) OnRevoke(c kv.Caller, need kv.Permission, key string, cancel context.CancelCauseFunc) (stop func()) {
	if a == nil {
		return func() {}
	}

	req := &longRequest{c, need, key, cancel}
	a.mu.Lock()
	a.longRunning[req] = true
	a.mu.Unlock()

	if err := a.Authorize(c, need, key); err != nil { // catch a revocation that EndLost processed before req was registered
		cancel(err)
	}

	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.longRunning, req)
	}
}
