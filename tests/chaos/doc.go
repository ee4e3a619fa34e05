// Package chaos tests clusters of real processes in the style of Jepsen: it injects faults under client load, and then
// checks the recorded history for violations of the store's guarantees. Package faultinject provides the network and disk
// faults.
//
//	run.go                    starts a cluster and its clients, and injects one fault after another
//	check.go, comparison.go   the final checks of the workloads and the replicas
//	shape.go, sizes.go        cluster configurations, including large and nearly full clusters
//	cluster.go, member.go     manage the nodes, and track which nodes clients may use
//	quota.go                  CPU quotas through cgroups
//	credentials.go            TLS certificates, tokens and the cluster secret
//	status.go                 reads which nodes the cluster reports as faulty
//	workload*.go              the clients and their checkers; packages clients and lincheck have more
//	faults*.go                the faults; fault_state.go and target.go contain their helpers
//	machine_fault.go          single-machine faults, shared with the benchmarks
//	bench*.go                 make bench-faults and make bench-worse
//	report.go                 reports results as JSON and Markdown
//	planted_test.go           shows that the checks catch deliberately planted bugs
//	kubernetes_linux_test.go  runs the pods of deploy/kubernetes.yaml
//
// The seed determines everything in a run except process scheduling. See README.md for usage.
package chaos
