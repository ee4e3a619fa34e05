// Package rehearsal takes a cluster through upgrades, failures and restores while applications in three languages use
// it. It sets up the cluster by running the code blocks of docs/operations/production.md. Run it with make rehearsal,
// as root on Linux.
//
//	rehearsal_test.go   the sequence of steps
//	recovery_test.go    the recovery steps: a restore drill, and the loss of all replicas of a partition
//	site_test.go        sets up the machines from the manual
//	machine_test.go     simulates a machine with namespaces; testdata/systemctl.py replaces systemd
//	network_test.go     the network, which delays packets between zones
//	alerts_test.go      checks Prometheus alerts, and scales their timers for short runs
//	shop_test.go        the sample application in Go; testdata has the Python and JavaScript versions
//	ledger_test.go      compares the applications' acknowledged writes with the cluster's data
package rehearsal
