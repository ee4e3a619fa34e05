package serve

import (
	"net/http"
	"net/http/pprof"
	"runtime"
)

// Importing net/http/pprof registers handlers on http.DefaultServeMux. dht never serves that mux, but a program that
// embeds a node might, so only the command line imports net/http/pprof.

// mutexSampling makes the mutex profile record one in this many contention events.
const mutexSampling = 100

// enableProfiles returns the handler for --pprof. It leaves out the command line, which may have the cluster's secret.
func enableProfiles() http.Handler {
	runtime.SetMutexProfileFraction(mutexSampling)

	mux := http.NewServeMux()
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	return mux
}
