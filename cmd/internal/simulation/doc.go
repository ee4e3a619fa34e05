// Package simulation tests whole clusters in one process. The nodes are the real ones, while time (testing/synctest),
// the network, the disks and the clocks are simulated. It has only tests, and sees into a node through node.WhiteBox.
//
// # Files
//
// The files sim_* are the simulator, and scenario_* are the tests that run on it. A scripted scenario calls runSim,
// starts nodes on the empty cluster that it gets, and injects its own faults. A random one calls runWorld. With
// runScript, a scenario gets a world with its workloads and checks, and injects the faults itself.
//
// # How a world is built
//
// A seed fixes the machines, the requests and the faults, but not the scheduling of goroutines.
//
//  1. drawWorld starts from three nodes in an ordinary cloud, and switches on a few traits and kinds of fault.
//  2. world.build starts the machines, and joins them into a cluster.
//  3. The workloads start, and an observer records the calls, the readiness and the status that it sees.
//  4. Faults are injected for a minute or two, each amid a burst of calls. Each records itself in the timeline.
//  5. The faults end. The cluster must become quiescent, with equal replicas that hold what the clients were told.
//  6. The histories must be linearizable. The checks of progress and truth compare the observations with the timeline.
//
// To widen the worlds, add a line to one of these lists:
//
//	everyTrait        sim_world_test.go    machines, limits, distance and load
//	everyFault        sim_faults_test.go   what goes wrong
//	startClients      sim_run_test.go      workloads, with their checks of safety
//	loadBursts.call   sim_bursts_test.go   the calls that each fault strikes
//	everyApp          sim_apps_test.go     programs that use the Go client
//	everyCheck        sim_checks_test.go   progress and truth
//
// # Rules
//
//   - Judge a change by make score, which counts the planted bugs that the worlds catch. No world may ask which one is
//     planted. A world logs by note, because the score takes any line of t.Log for a violation.
//   - Steer by what is reached. Most bugs that the worlds miss lie on a branch that none of them runs. With -coverpkg and
//     -coverprofile, TestWorldsAtRandom shows those. Give each that guards data a trait, a fault or a test of its own.
//   - If a check cannot judge a world, waive that check there, and keep the world's faults and load.
//   - The name of a trait or a fault, and each argument of world.random, is hashed with the seed. So a new name leaves
//     the other draws of a seed alone, and a changed one changes its worlds.
//   - Simulated time stands still while a goroutine waits for a mutex, so no delay may be served under one.
//
// With -v and NODE_LOG=1 in the environment, the nodes log to standard error.
package simulation
