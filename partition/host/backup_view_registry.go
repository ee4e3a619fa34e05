package host

import (
	"errors"
	"io"
	"sync"
	"time"
)

// viewRegistry holds the views that stay open between the requests of a backup. An open view prevents the store from
// reclaiming the space of overwritten values, so the registry tracks how long each view has been idle. The zero value
// is ready to use.
//
// A caller that removes a view must close it. Closing may wait for a reader, so the registry never closes views under
// its lock.
type viewRegistry[ID comparable, V io.Closer] struct {
	mu       sync.Mutex
	open     map[ID]registeredView[V]
	isClosed bool // the Host has stopped, and no view may outlive the store
}

type registeredView[V any] struct {
	view     V
	lastUsed time.Time
}

// add registers a view. If the registry is closed it returns false, and the view remains the caller's.
func (r *viewRegistry[ID, V]) add(id ID, view V) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isClosed {
		return false
	}
	if r.open == nil {
		r.open = make(map[ID]registeredView[V])
	}
	r.open[id] = registeredView[V]{view, time.Now()}
	return true
}

// use returns a view and resets its idle time. The view stays registered.
func (r *viewRegistry[ID, V]) use(id ID) (view V, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	found, ok := r.open[id]
	if ok {
		r.open[id] = registeredView[V]{found.view, time.Now()}
	}
	return found.view, ok
}

// take removes a view, and returns it with the time for which it has been idle.
func (r *viewRegistry[ID, V]) take(id ID) (view V, idle time.Duration, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	found, ok := r.open[id]
	if !ok {
		return view, 0, false
	}
	delete(r.open, id)
	return found.view, time.Since(found.lastUsed), true
}

// evict removes matching views, in arbitrary order, as long as the number of views exceeds keep. It returns the removed
// views.
func (r *viewRegistry[ID, V]) evict(keep int, matches func(view V, idle time.Duration) bool) (evicted map[ID]V) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for id, found := range r.open {
		if len(r.open) <= keep {
			break
		}
		if !matches(found.view, time.Since(found.lastUsed)) {
			continue
		}

		if evicted == nil {
			evicted = make(map[ID]V)
		}
		evicted[id] = found.view
		delete(r.open, id)
	}
	return evicted
}

func (r *viewRegistry[ID, V]) len() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.open)
}

// close closes all views, and makes add reject new views.
func (r *viewRegistry[ID, V]) close() error {
	r.mu.Lock()
	r.isClosed = true
	r.mu.Unlock()
	return closeViews(r.evict(0, func(V, time.Duration) bool { return true }))
}

func closeViews[ID comparable, V io.Closer](views map[ID]V) (err error) {
	for _, view := range views {
		err = errors.Join(err, view.Close())
	}
	return err
}
