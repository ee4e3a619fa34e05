// Package chaos tests clusters of real processes in the style of Jepsen: it injects faults under client load, and then
// checks the recorded history. A fault is what the test injects; a violation is what the checker finds.
//
//	run.go                    one run: start a cluster and its clients, inject one fault after another
//	check.go, comparison.go   the checks at the end of a run; that of the nodes' own comparison of replicas
//	shape.go, sizes.go        the kinds of clusters, among them large and nearly full ones
//	cluster.go, member.go     the nodes, and which of them clients may use
//	quota.go                  CPU quotas, as containers have them
//	credentials.go, status.go a secured cluster; whom a node's status blames
//	workload*.go              the clients, each kind with its checker; packages clients and lincheck have more
//	faults*.go                the faults; scene.go and target.go have the helpers that they share
//	sickness.go               the ways in which one machine dies, stalls, limps or flaps
//	bench*.go                 the benchmark of those faults
//	report.go                 the results, as JSON and as tables
//	planted_test.go           shows that the checks catch planted bugs
//	kubernetes_linux_test.go  runs the pods of deploy/kubernetes.yaml
//
// The seed determines everything in a run except the scheduling of the processes. README.md says how to use
// this package.
package chaos
