// Package rehearsal takes a cluster through what happens in production, while applications in three languages use it.
// The cluster is set up by the very blocks of docs/operations/production.md. It needs Linux and root: make rehearsal.
//
//	rehearsal_test.go   the steps
//	recovery_test.go    two of them: a drill beside production, and destroyed replicas
//	site_test.go        the machines, and the recipe that sets them up
//	machine_test.go     a machine, made of namespaces; testdata/systemctl.py stands in for its systemd
//	network_test.go     the network, which delays packets between zones
//	alerts_test.go      what Prometheus reports, and how a short run shortens its rules
//	shop_test.go        the application in Go; testdata has it in Python and JavaScript
//	books_test.go       what the applications report, and its comparison with the data
package rehearsal
