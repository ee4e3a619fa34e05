package harness

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
)

// Concurrently calls f for each item in its own goroutine and waits for all. It returns the first error in the
// order of the items.
func Concurrently[E any](items []E, f func(E) error) error {
	errs := make([]error, len(items))
	var wg sync.WaitGroup
	for i, item := range items {
		wg.Go(func() { errs[i] = f(item) })
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// EachKey calls f for each key and its index, from a pool of goroutines. The error counts the failures and quotes
// the first few.
func EachKey(keys []string, goroutines int, f func(i int, key string) error) error {
	var next atomic.Int64
	var mu sync.Mutex // guards failures
	var failures []string
	var wg sync.WaitGroup
	for range goroutines {
		wg.Go(func() {
			for i := int(next.Add(1)) - 1; i < len(keys); i = int(next.Add(1)) - 1 {
				if err := f(i, keys[i]); err != nil {
					mu.Lock()
					failures = append(failures, err.Error())
					mu.Unlock()
				}
			}
		})
	}
	wg.Wait()

	if len(failures) == 0 {
		return nil
	}
	shown := strings.Join(failures[:min(len(failures), maxShownKeys)], "\n\t")
	return fmt.Errorf("%d of %d keys, such as:\n\t%s", len(failures), len(keys), shown)
}
