package objstore

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

var outage = answer(http.StatusInternalServerError, "InternalError")

func stall(_ http.ResponseWriter, r *http.Request, _ serveFunc) { <-r.Context().Done() }

func loseResponse(_ http.ResponseWriter, _ *http.Request, serve serveFunc) {
	serve()
	panic(http.ErrAbortHandler)
}

func stallHalfway(w http.ResponseWriter, r *http.Request, serve serveFunc) {
	response := serve()
	if response.Body.Len() == 0 {
		panic(http.ErrAbortHandler)
	}
	maps.Copy(w.Header(), response.Header())
	w.WriteHeader(response.Code)
	w.Write(response.Body.Next(response.Body.Len() / 2))
	w.(http.Flusher).Flush()
	<-r.Context().Done()
}

// only applies a fault to some requests.
func only(matches func(r *http.Request) bool, f fault) fault {
	return func(w http.ResponseWriter, r *http.Request, serve serveFunc) {
		if matches(r) {
			f(w, r, serve)
		} else {
			pass(w, r, serve)
		}
	}
}

func TestBucketSatisfiesStoreContractWhenEachRequestFailsOnce(t *testing.T) {
	for name, failure := range map[string]fault{
		"none": pass, "500": outage, "429": answer(http.StatusTooManyRequests, "SlowDown"),
		"stall": stall, "lost response": loseResponse, "half a response": stallHalfway,
	} {
		t.Run(name, func(t *testing.T) {
			withS3(t, func(t *testing.T, f *fakeS3) {
				f.objects["production/a"], f.objects["prod/folder/"], f.objects["prod/../x"] = "", "", ""
				var seen sync.Map
				c := f.open()
				c.set(only(func(r *http.Request) bool {
					_, isRetry := seen.LoadOrStore(r.Method+r.RequestURI+r.Header.Get("Range"), true)
					return !isRetry
				}, failure))
				checkContract(t, c)
			})
		})
	}
}

func TestBucketErrorsSayWhatToDoAndShowNoCredential(t *testing.T) {
	for want, failure := range map[string]fault{
		"InternalError":               outage,
		"timeout":                     stall,
		"check AWS_SECRET_ACCESS_KEY": answer(http.StatusForbidden, "SignatureDoesNotMatch"),
		"create the bucket":           answer(http.StatusNotFound, "NoSuchBucket"),
		"502 Bad Gateway": func(w http.ResponseWriter, r *http.Request, _ serveFunc) {
			http.Error(w, fmt.Sprint(r.Header), http.StatusBadGateway)
		},
	} {
		withS3(t, func(t *testing.T, f *fakeS3) {
			c := f.open()
			w := lock(t, c)
			c.set(failure)
			_, getErr := c.Get(t.Context(), "a")
			_, listErr := c.List(t.Context(), "")
			_, lockErr := c.Lock(t.Context())
			for _, err := range []error{getErr, listErr, lockErr, put(t, w, "a", 1), put(t, w, "a", testPartSize), w.Delete(t.Context(), "a")} {
				expectMessage(t, err, want)
			}
		})
	}
}

func TestDownloadDoesNotMixTwoVersions(t *testing.T) {
	withS3(t, func(t *testing.T, f *fakeS3) {
		f.objects["prod/a"] = "the old one"
		c := f.open()
		w := lock(t, c)
		c.set(stallHalfway)
		r, err := c.Get(t.Context(), "a")
		must(t, err)
		c.set(pass)
		must(t, put(t, w, "a", 11))
		_, err = io.ReadAll(r)
		expectMessage(t, err, "replaced")
	})
}

func TestUploadReadAheadIsBounded(t *testing.T) {
	withS3(t, func(t *testing.T, f *fakeS3) {
		c := f.open()
		w := lock(t, c)
		c.set(only(func(r *http.Request) bool { return r.URL.Query().Has("partNumber") }, stall))
		source, done := strings.NewReader(content(20*testPartSize)), make(chan error)
		counter := new(byteCounter)
		go func() { done <- w.Put(t.Context(), "a", io.TeeReader(source, counter)) }()
		synctest.Wait()
		if counter.Load() != partBuffers*testPartSize {
			t.Errorf("it has read %d bytes", counter.Load())
		}
		c.set(pass)
		must(t, <-done)
		expectObjects(t, c, "", Object{"a", source.Size()})
	})
}

type byteCounter struct{ atomic.Int64 }

func (c *byteCounter) Write(p []byte) (int, error) {
	c.Add(int64(len(p)))
	return len(p), nil
}

func TestFailedMultipartUploadIsCleanedUpByCurrentOrNextWriter(t *testing.T) {
	withS3(t, func(t *testing.T, f *fakeS3) {
		// The first note pins the format. The second would reach an upload outside the store.
		f.objects["prod/.uploads/A"], f.uploads["ours"] = `{"name":"a","id":"ours"}`, map[string]string{"1": ""}
		f.objects["prod/.uploads/B"], f.uploads["other"] = `{"name":"../a","id":"other"}`, map[string]string{"1": ""}
		c := f.open()
		w := lock(t, c)
		for _, step := range []struct {
			failing string
			parts   int
		}{{"POST", 1}, {"POST DELETE", 3}} {
			c.set(only(func(r *http.Request) bool {
				return r.URL.Query().Has("uploadId") && strings.Contains(step.failing, r.Method)
			}, outage))
			expectMessage(t, put(t, w, "a", 2*testPartSize), "InternalError")
			if f.countParts() != step.parts {
				t.Errorf("%+v: got %d parts", step, f.countParts())
			}
		}
		must(t, w.Unlock())
		must(t, lock(t, f.open()).Unlock())
		if f.countParts() != 1 || len(f.objects) != 1 {
			t.Errorf("left over: %v, %v", f.uploads, f.objects)
		}
	})
}

func TestBucketHasSingleWriter(t *testing.T) {
	withS3(t, func(t *testing.T, f *fakeS3) { checkSingleWriter(t, f.open()) })
}

func TestOneOfRacingWritersWins(t *testing.T) {
	withS3(t, func(t *testing.T, f *fakeS3) {
		var winners atomic.Int32
		var racers sync.WaitGroup
		for range 3 {
			c := f.open()
			c.set(func(w http.ResponseWriter, r *http.Request, serve serveFunc) {
				time.Sleep(time.Millisecond) // all take each step together
				pass(w, r, serve)
			})
			racers.Go(func() {
				if w, err := c.Lock(t.Context()); err == nil {
					winners.Add(1)
					t.Cleanup(func() { w.Unlock() })
				}
			})
		}
		racers.Wait()
		if winners.Load() != 1 {
			t.Errorf("%d writers", winners.Load())
		}
	})
}

func TestLockSurvivesOutageUnlessTakenOver(t *testing.T) {
	withS3(t, func(t *testing.T, f *fakeS3) {
		c := f.open()
		first := lock(t, c)
		c.set(outage)
		time.Sleep(2 * abandonedAfter)
		c.set(pass)
		must(t, put(t, first, "a", 1))

		c.set(stall)
		start := time.Now()
		must(t, lock(t, f.open()).Unlock())
		if time.Since(start) > time.Minute {
			t.Errorf("a dead writer has blocked the next for %v of simulated time", time.Since(start))
		}
		c.set(pass)
		expectError(t, first.Delete(t.Context(), "a"), ErrLockLost)
		expectError(t, put(t, first, "b", 1), ErrLockLost)
		expectObjects(t, c, "", Object{"a", 1})
	})
}

func TestLockTakeoverFailsIfHolderRenewsAtLastMoment(t *testing.T) {
	withS3(t, func(t *testing.T, f *fakeS3) {
		holder, taker := f.open(), f.open()
		w := lock(t, holder)
		time.Sleep(renewInterval + time.Second)
		holder.set(outage)
		wake := sync.OnceValue(func() error {
			holder.set(pass)
			return put(t, w, "a", 1)
		})
		taker.set(func(w http.ResponseWriter, r *http.Request, serve serveFunc) {
			if r.Method == http.MethodDelete {
				wake()
			}
			pass(w, r, serve)
		})
		_, err := taker.Lock(t.Context())
		must(t, wake())
		expectError(t, err, ErrLocked)
	})
}

func TestRequestDelayedPastLockTakeoverFails(t *testing.T) {
	withS3(t, func(t *testing.T, f *fakeS3) {
		holder, taker := f.open(), f.open()
		w := lock(t, holder)
		takenOver, result := make(chan struct{}), make(chan error)
		holder.set(func(w http.ResponseWriter, r *http.Request, serve serveFunc) {
			<-takenOver
			pass(w, r, serve)
		})
		time.AfterFunc(leaseTerm-time.Second, func() { result <- put(t, w, "a", 1) })
		lock(t, taker)
		close(takenOver)
		expectError(t, <-result, ErrLockLost)
	})
}

func TestRequestsSurviveMinutesOfOutage(t *testing.T) {
	withS3(t, func(t *testing.T, f *fakeS3) {
		c := f.open()
		w := lock(t, c)
		breakDown := func() {
			c.set(outage)
			time.AfterFunc(4*time.Minute, func() { c.set(pass) })
		}

		breakDown()
		must(t, put(t, w, "a", 3*testPartSize))
		breakDown()
		expectObjects(t, c, "", Object{"a", 3 * testPartSize})

		c.set(stallHalfway)
		r, err := c.Get(t.Context(), "a")
		must(t, err)
		defer r.Close()
		breakDown()
		_, err = io.ReadAll(r)
		must(t, err)
	})
}

func TestRequestFailsFastIfStoreNeverResponded(t *testing.T) {
	withS3(t, func(t *testing.T, f *fakeS3) {
		c := f.open()
		c.set(outage)
		time.AfterFunc(30*time.Second, func() { c.set(pass) })

		_, err := c.List(t.Context(), "")

		expectMessage(t, err, "InternalError")
	})
}

func TestUploadPartsHaveEqualSize(t *testing.T) {
	withS3(t, func(t *testing.T, f *fakeS3) {
		c := f.open()
		w := lock(t, c)
		isOddPart := func(r *http.Request) bool { return r.URL.Query().Has("partNumber") && r.ContentLength != testPartSize }
		c.set(only(isOddPart, answer(http.StatusBadRequest, "InvalidPart")))

		must(t, put(t, w, "a", 1004*testPartSize))
	})
}

func TestGetReturnsErrPermissionOnlyForPermanentDenial(t *testing.T) {
	for code, want := range map[string]bool{"AccessDenied": true, "InvalidObjectState": true, "RequestTimeTooSkewed": false} {
		withS3(t, func(t *testing.T, f *fakeS3) {
			c := f.open()
			c.set(answer(http.StatusForbidden, code))

			if _, err := c.Get(t.Context(), "a"); errors.Is(err, fs.ErrPermission) != want {
				t.Errorf("%s: got %v", code, err)
			}
		})
	}
}
