//go:build rehearsal && linux

package rehearsal

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
	"pipelinedht/tests/harness"
)

const (
	pause, watchTimeout               = time.Second, time.Minute
	sessionTTL, expiryMargin, lockTTL = 20 * time.Second, 5 * time.Second, 15 * time.Second
	accounts, total                   = 10, 1000
	page                              = 20
)

// shop is an application that uses the client with its defaults. It repeats four tasks side by side, each of which
// checks what it reads, and keeps a cache of all its keys by a watch. It prints these lines:
//
//	wrote KEY VALUE      a write was acknowledged, and nothing will change that key again
//	done TASK
//	unknown TASK ERROR   the outcome of a write is unknown
//	failed TASK ERROR    any other error, or a broken invariant
//
// After Ctrl-C it finishes its tasks, and exits with 0 once its cache equals a listing.
type shop struct {
	*client.Client
	sessions []session // oldest first
	orders   []string  // keys of the most recent orders

	mu    sync.Mutex // guards cache
	cache map[string]string
}

type session struct {
	key    string
	goneBy time.Time
}

func account(i int) string { return fmt.Sprint("shop/accounts/", i) }

func runShop() error {
	stopping, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	ctx := context.Background()
	addresses := strings.Split(os.Getenv("DHT_ADDR"), ",")
	s := &shop{Client: client.New(addresses[0], addresses[1:]...), cache: make(map[string]string)}
	go func() { fmt.Println("failed watch", s.watch(ctx)) }()

	tasks := map[string]func(context.Context, int) error{"session": s.session, "lock": s.lock, "transfer": s.transfer, "order": s.order}
	var workers sync.WaitGroup
	for name, task := range tasks {
		workers.Go(func() {
			for n := 0; stopping.Err() == nil; n++ {
				switch err := task(ctx, n); {
				case err == nil:
					fmt.Println("done", name)
				case errors.Is(err, client.ErrUnknown):
					fmt.Println("unknown", name, err)
				default:
					fmt.Println("failed", name, err)
				}
				time.Sleep(pause)
			}
		})
	}
	workers.Wait()
	return harness.PollEvery(pause, watchTimeout, func() error { return s.compareCache(ctx) })
}

// session writes a key with a TTL and reads it back. Earlier sessions must expire.
func (s *shop) session(ctx context.Context, n int) error {
	key, begun := fmt.Sprint("shop/sessions/go/", n), time.Now()
	if _, err := s.Put(ctx, key, []byte(key), client.PutOptions{TTL: sessionTTL}); err != nil {
		return err
	}
	s.sessions = append(s.sessions, session{key, time.Now().Add(sessionTTL + expiryMargin)})
	value, err := s.Get(ctx, key)
	if err != nil {
		return err
	}
	if string(value.Bytes) != key && time.Since(begun) < sessionTTL {
		return fmt.Errorf("%s is missing", key)
	}
	for len(s.sessions) > 0 && time.Now().After(s.sessions[0].goneBy) {
		expired := s.sessions[0].key
		s.sessions = s.sessions[1:]
		value, err := s.Get(ctx, expired)
		if err != nil {
			return err
		}
		if value.Found {
			return fmt.Errorf("%s has not expired", expired)
		}
	}
	return nil
}

// lock increments shop/till while holding a lock that all shops share. If two shops held the lock, the conditional
// write would fail.
func (s *shop) lock(ctx context.Context, _ int) (err error) {
	held, err := s.Lock(ctx, "shop/lock", lockTTL)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, held.Unlock(ctx)) }()
	till, err := s.Get(ctx, "shop/till")
	if err != nil {
		return err
	}
	var count, token uint64
	if _, err := fmt.Sscan(string(till.Bytes), &count, &token); err != nil {
		return err
	}
	if uint64(held.Token()) <= token {
		return fmt.Errorf("the fencing token %d follows %d", held.Token(), token)
	}
	_, err = s.Put(ctx, "shop/till", fmt.Appendf(nil, "%d %d", count+1, held.Token()), client.PutOptions{Condition: till.IfUnchanged()})
	return err
}

// transfer moves money and records that in one transaction. Then it audits the accounts.
func (s *shop) transfer(ctx context.Context, n int) error {
	shuffled := rand.Perm(accounts)
	source, target, amount := account(shuffled[0]), account(shuffled[1]), 1+rand.Int64N(50)
	key, entry := fmt.Sprint("shop/transfers/go/", n), fmt.Sprintf("%s %s %d", source, target, amount)
	_, err := s.Atomic(ctx, []record.Operation{
		{Op: "add", Key: source, By: new(-amount), Min: new(int64(0))},
		{Op: "add", Key: target, By: &amount},
		{Op: "put", Key: key, Value: []byte(entry)},
	})
	var refused *client.CheckError
	switch {
	case err == nil:
		fmt.Println("wrote", key, entry)
	case !errors.As(err, &refused) || refused.Key != source:
		return err
	}
	return s.audit(ctx)
}

func (s *shop) audit(ctx context.Context) error {
	var reads []record.Operation
	for i := range accounts {
		reads = append(reads, record.Operation{Op: "get", Key: account(i)})
	}
	balances, err := s.Atomic(ctx, reads)
	if err != nil {
		return err
	}
	sum := 0
	for _, balance := range balances {
		amount, err := strconv.Atoi(string(balance.Value))
		if err != nil {
			return err
		}
		sum += amount
	}
	if sum != total {
		return fmt.Errorf("the accounts hold %d", sum)
	}
	return nil
}

// order creates a key, which must appear in a listing immediately and in the watch's cache soon afterwards.
func (s *shop) order(ctx context.Context, n int) error {
	key := fmt.Sprintf("shop/orders/go/%06d", n)
	if _, err := s.Put(ctx, key, fmt.Append(nil, n), client.PutOptions{IfAbsent: true}); err != nil {
		return err
	}
	fmt.Println("wrote", key, n)
	s.orders = append(s.orders[max(len(s.orders)-page, 0):], key)
	var listed []string
	for r, err := range s.List(ctx, client.Listing{Prefix: "shop/orders/go/", After: s.orders[0]}) {
		if err != nil {
			return err
		}
		listed = append(listed, r.Key)
	}
	if !slices.Equal(listed, s.orders[1:]) {
		return fmt.Errorf("the listing after %s is %q", s.orders[0], listed)
	}
	return harness.PollEvery(pause, watchTimeout, func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if _, ok := s.cache[key]; !ok {
			return fmt.Errorf("the watch lacks %s", key)
		}
		return nil
	})
}

// watch maintains the cache by the rules of docs/guides/watch.md.
func (s *shop) watch(ctx context.Context) error {
	partitionOf := make(map[string]int)
	marked := make(map[string]bool)
	for event, err := range s.Watch(ctx, client.Watching{Prefix: "shop/"}) {
		if err != nil {
			return err
		}

		s.mu.Lock()
		switch event.Kind {
		case record.EventPut:
			s.cache[event.Key] = string(event.Value)
			partitionOf[event.Key] = event.Partition
			delete(marked, event.Key)
		case record.EventDelete:
			delete(s.cache, event.Key)
			delete(partitionOf, event.Key)
		case record.EventReset:
			for key, partition := range partitionOf {
				if event.Partition < 0 || event.Partition == partition {
					marked[key] = true
				}
			}
		case record.EventSynced:
			for key := range marked {
				delete(s.cache, key)
			}
			clear(marked)
		}
		s.mu.Unlock()
	}
	return errors.New("it has ended without an error")
}

func (s *shop) compareCache(ctx context.Context) error {
	listed := make(map[string]string)
	for r, err := range s.List(ctx, client.Listing{Prefix: "shop/", Values: true}) {
		if err != nil {
			return harness.Permanent(err)
		}
		listed[r.Key] = string(r.Value)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !maps.Equal(listed, s.cache) {
		return errors.New("the watch and the listing differ")
	}
	return nil
}
