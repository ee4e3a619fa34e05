// Package simulation tests whole clusters in one process. It runs real nodes with simulated time (testing/synctest),
// networks, disks and clocks. The package contains only tests, which inspect nodes through node.WhiteBox.
//
// # Files
//
// The sim_* files are the simulator, and the scenario_* files are the tests. A test has three entry points:
//
//   - runSim provides an empty cluster. The test starts the nodes and injects the faults.
//   - runWorld runs a random simulation, with workloads, faults and checks.
//   - runScript runs the same workloads and checks, but the test injects the faults.
//
// # Random simulations
//
// A world is the configuration of one random simulation. Its seed determines the machines, the requests and the faults,
// but not goroutine scheduling, so reproducing a failure may take several runs.
//
//  1. drawWorld starts from three nodes in a typical cloud. It enables random traits, such as zones or clock drift, and
//     random kinds of fault.
//  2. world.build starts the nodes and joins them into a cluster.
//  3. The workloads start. An observer records call latencies, readiness and the cluster status.
//  4. Faults are injected for about a minute, each during a burst of calls, and are recorded in a timeline.
//     Each change of the partition map is checked for replicas that it gives up too early. With churn, nodes also
//     join, leave and are wiped, and clients keep using those that have left.
//  5. The faults stop. The cluster must become idle, with equal replicas that match the responses to the clients. Every
//     budget of every running node must be empty.
//  6. The histories must be linearizable. The liveness and status checks compare the observations with the timeline.
//  7. Mishaps may follow: a drill on copies, a joiner with keys, full disks, the loss of a majority, a new address. After
//     each, an operator does only what the status and /readyz advise. The cluster must become healthy with every key
//     that a disk still had, and its summary must be true meanwhile.
//
// To extend the simulations, add an entry to one of these lists:
//
//	everyTrait        sim_world_test.go    machines, limits, latency and load
//	everyFault        sim_faults_test.go   kinds of fault
//	startClients      sim_run_test.go      workloads and their safety checks
//	loadBursts.call   sim_bursts_test.go   calls in flight when a fault is injected
//	everyApp          sim_apps_test.go     applications that use the Go client
//	runMishaps        sim_mishaps_test.go  states that need an operator
//	everyCheck        sim_checks_test.go   liveness and status checks
//
// # Rules
//
//   - Evaluate a change with make score, which counts the planted bugs that the simulations catch. A simulation must not
//     depend on which bug is planted. Log with note, because the score treats any t.Log output as a violation.
//   - Use coverage to find gaps. Most missed bugs are in branches that no simulation executes, which you can find by
//     running TestWorldsAtRandom with -coverpkg and -coverprofile. If such a branch protects data, add a trait, a fault
//     or a test that reaches it.
//   - If a check does not apply to a simulation, skip the check there. Do not reduce the faults or the load.
//   - Trait names, fault names and the arguments of world.random are hashed with the seed. Adding a name preserves a
//     seed's other choices, but changing a name changes what existing seeds generate.
//   - Never simulate a delay while holding a mutex. Simulated time does not advance while a goroutine waits for a mutex.
//
// With -v and NODE_LOG=1 in the environment, the nodes log to standard error.
package simulation
