//go:build unix

package serve

import (
	"net/http"
	"net/http/pprof"
	"runtime"
)

// Importing net/http/pprof adds its handlers to http.DefaultServeMux. This program never serves that, but one that
// embeds a node may. So no package below the command line imports it.

// mutexSampling is how many contended locks there are for each that is recorded.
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
